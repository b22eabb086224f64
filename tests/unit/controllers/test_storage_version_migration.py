"""StorageVersionMigrations were stored, but nothing ran them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.versioned_resources import (
    DATABASES,
    DEFINITION,
    MERGE,
    DatabasesApi,
    api_with_controllers,
    convert_databases,
)
from tests.support.orchestrator.webhook_server import WebhookServer

from decube.controllers import storage_version_migration
from decube.kube.conditions import find_condition, is_condition_true

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.orchestrator.controllers import Json

MIGRATIONS = "/apis/storagemigration.k8s.io/v1/storageversionmigrations"
MIGRATION = f"{MIGRATIONS}/a"


@pytest.fixture
async def api() -> AsyncIterator[DatabasesApi]:
    async with api_with_controllers() as running:
        yield running


@pytest.fixture
def webhooks(tmp_path: Path) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path)) as server:
        server.responders["/convert"] = convert_databases
        server.responders["/broken"] = lambda _: {"result": {"status": "Failed", "message": "down"}}
        yield server


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage_version_migration, "_PAGE_KEYS", 2)
    monkeypatch.setattr(storage_version_migration, "_RETRY_S", 0.05)


def migration(group: str = "versions.example.com", resource: str = "databases") -> Json:
    return {"metadata": {"name": "a"}, "spec": {"resource": {"group": group, "resource": resource}}}


async def until_condition(api: DatabasesApi, name: str, text: str = "") -> Json:
    def holds(item: Json) -> bool:
        condition = find_condition(item["status"].get("conditions"), name)
        return condition.get("status") == "True" and text in condition["message"]

    return await api.until(MIGRATION, holds)


async def crd_state(api: DatabasesApi) -> tuple[list[str], str]:
    status = (await api.send(Request("GET", DEFINITION))).item["status"]
    return status["storedVersions"], find_condition(status["conditions"], "StorageMigrating")[
        "reason"
    ]


async def test_a_migration_waits_for_its_webhook_and_converts_all_objects(
    api: DatabasesApi, webhooks: WebhookServer
) -> None:
    for name in "abcde":
        await api.create_in_v1(name)
    await api.define("v2", "v1", webhook=webhooks.client_config("/broken"))
    await api.write(Request("POST", MIGRATIONS, migration()))
    await until_condition(api, "Running", "default/a: conversion webhook for")
    assert await crd_state(api) == (["v1", "v2"], "MigrationRunning")

    await api.define("v2", "v1", webhook=webhooks.client_config("/convert"))
    finished = await until_condition(api, "Succeeded")
    assert not is_condition_true(finished["status"]["conditions"], "Running")
    assert await crd_state(api) == (["v2"], "MigrationSucceeded")
    await api.define("v2")
    items = (await api.send(Request("GET", DATABASES))).item["items"]
    assert [item["spec"] for item in items] == [{"replicas": 3}] * 5
    table = Request("GET", MIGRATION, accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    (row,) = (await api.send(table)).item["rows"]
    assert row["cells"] == ["a", "databases.versions.example.com", "Succeeded"]


async def test_a_migration_does_not_prune_a_dropped_version(
    api: DatabasesApi, webhooks: WebhookServer
) -> None:
    await api.create_in_v1("main")
    await api.drop_v1()
    await api.write(Request("POST", MIGRATIONS, migration()))
    await until_condition(api, "Running", "put v1 and any conversion webhook back")
    await api.define("v2", "v1", webhook=webhooks.client_config("/convert"))
    await until_condition(api, "Succeeded")
    assert (await api.send(Request("GET", f"{DATABASES}/main"))).item["spec"] == {"replicas": 3}


async def test_a_denied_migration_fails_and_keeps_the_stored_versions(
    api: DatabasesApi, webhooks: WebhookServer
) -> None:
    await api.create_in_v1("main")
    await api.define("v2", "v1")
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["databases"]}
    hook = webhooks.hook(
        "/deny", lambda _: {"allowed": False}, rules=[{**rule, "operations": ["*"]}]
    )
    configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    await api.write(
        Request("POST", configurations, {"metadata": {"name": "a"}, "webhooks": [hook]})
    )
    await api.write(Request("POST", MIGRATIONS, migration()))
    await until_condition(api, "Failed", "denied the request")
    assert await crd_state(api) == (["v1", "v2"], "MigrationFailed")


@pytest.mark.parametrize(("resource", "outcome"), [("secrets", "Succeeded"), ("none", "Failed")])
async def test_the_outcome_for_other_resources_is_final(
    api: DatabasesApi, resource: str, outcome: str
) -> None:
    await api.write(Request("POST", MIGRATIONS, migration("", resource)))  # more than a minute ago
    await until_condition(api, outcome)
    reset = Request("PATCH", f"{MIGRATION}/status", {"status": {"conditions": None}}, MERGE)
    assert "cannot be set to false" in (await api.send(reset)).item["message"]
    changed = await api.send(Request("PATCH", MIGRATION, migration(), MERGE))
    assert "field is immutable" in changed.item["message"]


@pytest.mark.parametrize(
    ("group", "resource", "field"),
    [("", "", "resource"), ("", "Pods", "resource"), ("a/v1", "a", "group")],
)
async def test_a_migration_needs_a_valid_resource(
    api: DatabasesApi, group: str, resource: str, field: str
) -> None:
    response = await api.send(Request("POST", MIGRATIONS, migration(group, resource)))
    assert [cause["field"] for cause in response.item["details"]["causes"]] == [
        f"spec.resource.{field}"
    ]
