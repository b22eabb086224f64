"""Objects in another version than the current one: who is rejected, and what is cleaned up."""

from __future__ import annotations

import json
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
    database,
    definition,
)
from tests.support.orchestrator.webhook_server import WebhookServer, patch

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path


MAPS = "/api/v1/namespaces/default/configmaps"
V1_DATABASES = DATABASES.replace("v2", "v1")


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


@pytest.mark.parametrize("has_webhook", [False, True])
async def test_an_object_is_whole_when_its_version_is_back(
    api: DatabasesApi, webhooks: WebhookServer, *, has_webhook: bool
) -> None:
    """A patch of the status stored `spec: {}`."""
    webhook = webhooks.client_config("/convert") if has_webhook else None
    await api.create_in_v1("main")
    await api.drop_v1()
    await api.define("v2", webhook=webhook)
    patch = Request("PATCH", f"{DATABASES}/main/status", {"status": {"phase": "Ready"}}, MERGE)
    rejected = await api.send(patch)
    assert rejected.status == 500
    assert "databases.versions.example.com default/main is stored in v1" in rejected.item["message"]
    assert "put v1 and any conversion webhook back" in rejected.item["message"]
    assert not webhooks.received
    await api.define("v2", "v1", webhook=webhook)
    (item,) = (await api.send(Request("GET", V1_DATABASES))).item["items"]
    assert item["spec"] == {"size": 3}


async def test_long_lists_and_watches_are_rejected_before_they_start(api: DatabasesApi) -> None:
    revision = (await api.create_in_v1("z"))["metadata"]["resourceVersion"]
    await api.drop_v1()
    for number in range(12):
        large = database(f"a{number}", "v2", annotations={"a": "a" * 100_000})
        await api.write(Request("POST", DATABASES, large))
    for query in ("", "?labelSelector=a%3Db", "?watch=1", f"?watch=1&resourceVersion={revision}"):
        response = await api.send(Request("GET", DATABASES + query))
        assert "default/z is stored in v1" in response.item["message"]
    named = await api.send(Request("GET", f"{DATABASES}?fieldSelector=metadata.name%3Da0"))
    assert len(named.item["items"]) == 1
    elsewhere = await api.send(Request("GET", DATABASES.replace("default", "other")))
    assert elsewhere.item["items"] == []


async def test_the_history_of_a_dropped_version_is_not_served(api: DatabasesApi) -> None:
    await api.define("v1", "v2")
    before = (await api.send(Request("GET", DATABASES))).item["metadata"]["resourceVersion"]
    revision = (await api.create_in_v1("main"))["metadata"]["resourceVersion"]
    await api.write(Request("DELETE", f"{V1_DATABASES}/main"))
    await api.drop_v1()
    lines = await api.watch(DATABASES, f"watch=1&resourceVersion={before}")
    (event,) = [json.loads(line) async for line in lines if line]
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    assert "lacks: list again" in event["object"]["message"]
    exact = f"{DATABASES}?resourceVersion={revision}&resourceVersionMatch=Exact"
    assert (await api.send(Request("GET", exact))).status == 500
    revert = Request("POST", f"/decube/v1/history{DATABASES}/main", {"revision": int(revision)})
    assert "choose a later revision" in (await api.send(revert)).item["message"]


@pytest.mark.parametrize("obstacle", ["broken webhook", "dropped version"])
async def test_cleanup_converts_nothing(
    api: DatabasesApi, webhooks: WebhookServer, obstacle: str
) -> None:
    """It used the preferred version, and so waited for an operator that was already deleted."""
    await api.write(Request("POST", "/api/v1/namespaces", {"metadata": {"name": "team"}}))
    await api.create_in_v1("in-namespace", "team")
    for name in ("collected", "orphaned"):
        uid = (await api.write(Request("POST", MAPS, {"metadata": {"name": name}})))["metadata"][
            "uid"
        ]
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid}
        await api.create_in_v1(name, ownerReferences=[owner])
    broken = webhooks.client_config("/broken")
    await (
        api.drop_v1() if obstacle == "dropped version" else api.define("v1", "v2", webhook=broken)
    )

    await api.write(Request("DELETE", "/api/v1/namespaces/team"))
    await api.write(Request("DELETE", f"{MAPS}/collected"))
    await api.write(Request("DELETE", f"{MAPS}/orphaned?propagationPolicy=Orphan"))
    for path in ("/api/v1/namespaces/team", f"{DATABASES}/collected", f"{MAPS}/orphaned"):
        await api.until_gone(path)
    await api.define("v2", "v1", webhook=broken)
    (orphan,) = (await api.send(Request("GET", V1_DATABASES))).item["items"]
    assert (orphan["spec"], orphan["metadata"].get("ownerReferences")) == ({"size": 3}, None)
    assert orphan["metadata"]["generation"] == 1

    await api.write(Request("DELETE", DEFINITION))
    await api.until_gone(DEFINITION)
    assert not webhooks.received


async def test_a_patch_for_another_version_does_not_change_a_released_object(
    api: DatabasesApi, webhooks: WebhookServer
) -> None:
    """The patched object was stored as v1 with the fields of v2, which lost its size."""
    uid = (await api.write(Request("POST", MAPS, {"metadata": {"name": "a"}})))["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": uid}
    await api.create_in_v1("main", ownerReferences=[owner])
    await api.define("v1", "v2", webhook=webhooks.client_config("/convert"))
    rule = {"apiGroups": ["*"], "apiVersions": ["v2"], "resources": ["databases"]}
    label = patch({"op": "add", "path": "/metadata/labels", "value": {"seen": "yes"}})
    hook = webhooks.hook("/label", lambda _: label, rules=[{**rule, "operations": ["UPDATE"]}])
    configurations = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
    await api.write(
        Request("POST", configurations, {"metadata": {"name": "a"}, "webhooks": [hook]})
    )
    await api.write(Request("DELETE", f"{MAPS}/a?propagationPolicy=Orphan"))
    await api.until_gone(f"{MAPS}/a")
    orphan = (await api.send(Request("GET", f"{V1_DATABASES}/main"))).item
    assert (orphan["spec"], orphan["metadata"].get("ownerReferences")) == ({"size": 3}, None)


async def test_admission_sees_garbage_collection_but_not_the_deletion_of_a_crd(
    api: DatabasesApi, webhooks: WebhookServer
) -> None:
    """As in Kubernetes. The webhook of a deleted operator kept its CRD for ever."""
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["databases"]}
    hook = webhooks.hook(
        "/deny", lambda _: {"allowed": False}, rules=[{**rule, "operations": ["*"]}]
    )
    uid = (await api.write(Request("POST", MAPS, {"metadata": {"name": "a"}})))["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": uid}
    await api.create_in_v1("main", ownerReferences=[owner])
    await api.define("v1", "v2", webhook=webhooks.client_config("/broken"))
    configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    await api.write(
        Request("POST", configurations, {"metadata": {"name": "a"}, "webhooks": [hook]})
    )
    await api.write(Request("DELETE", f"{MAPS}/a"))
    await api.until(f"{V1_DATABASES}/main", lambda item: "spec" in item and webhooks.received)
    await api.write(Request("DELETE", DEFINITION))
    await api.until_gone(DEFINITION)


async def test_a_crd_that_serves_no_version_can_be_deleted(api: DatabasesApi) -> None:
    """Its controller failed to find the kind of its objects."""
    await api.create_in_v1("main")
    crd = definition("v1")
    crd["spec"]["versions"][0]["served"] = False
    await api.write(Request("PATCH", DEFINITION, crd, MERGE))
    await api.write(Request("DELETE", DEFINITION))
    await api.until_gone(DEFINITION)
