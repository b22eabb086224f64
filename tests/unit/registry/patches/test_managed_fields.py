"""The API knows which client set which field, and applies configurations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kube.metadata import LAST_APPLIED_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS = "/api/v1/namespaces/default/configmaps"
SETS = "/apis/apps/v1/namespaces/default/replicasets"
SCALE = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "s"}}
APPLY, MERGE = "application/apply-patch+yaml", "application/merge-patch+json"


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        yield api


def config_map(**data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data}


async def apply(api: OwnApi, manager: str, **data: str) -> tuple[int, dict[str, Any]]:
    path = f"{MAPS}/a?fieldManager={manager}"
    status, item = await api.send(Request("PATCH", path, config_map(**data), APPLY))
    return status, item


def managers(item: dict[str, Any]) -> dict[str, list[str]]:
    """Return the fields in `data` by their managers."""
    return {
        entry["manager"]: sorted(entry["fieldsV1"]["f:data"])
        for entry in item["metadata"]["managedFields"]
    }


async def test_a_client_without_a_manager_gets_the_name_of_its_program(api: OwnApi) -> None:
    agent = "kube-scheduler/v1.37.3 (linux/amd64) kubernetes/abc"
    _, item = await api.send(Request("POST", MAPS, config_map(x="1"), user_agent=agent))
    assert managers(item) == {"kube-scheduler": [".", "f:x"]}


async def test_an_update_takes_fields_from_other_managers(api: OwnApi) -> None:
    await api.send(Request("POST", MAPS, config_map(x="1", y="1"), user_agent="one"))
    change = Request("PATCH", f"{MAPS}/a", {"data": {"x": "2"}}, MERGE, "two")
    _, item = await api.send(change)
    assert managers(item) == {"one": [".", "f:y"], "two": ["f:x"]}


async def test_fields_that_are_not_applied_any_more_are_removed(api: OwnApi) -> None:
    assert (await apply(api, "one", x="1", y="1"))[0] == 201
    assert (await apply(api, "two", y="1"))[0] == 200
    _, item = await apply(api, "one")
    assert item["data"] == {"y": "1"}


async def test_an_apply_without_a_change_writes_nothing(api: OwnApi) -> None:
    _, first = await apply(api, "one", x="1")
    assert await apply(api, "one", x="1") == (200, first)


async def test_a_field_of_another_manager_is_a_conflict(api: OwnApi) -> None:
    await apply(api, "one", x="1", y="1")
    status, error = await apply(api, "two", x="2")
    assert (status, error["message"]) == (
        409,
        'Apply failed with 1 conflict: conflict with "one": .data.x',
    )
    assert error["details"]["causes"] == [
        {"reason": "FieldManagerConflict", "message": 'conflict with "one"', "field": ".data.x"}
    ]
    status, item = await apply(api, "two&force=true", x="2")
    assert (status, managers(item)) == (200, {"one": ["f:y"], "two": ["f:x"]})


async def test_old_updates_are_merged(api: OwnApi) -> None:
    await api.send(Request("POST", MAPS, config_map(x="1"), user_agent="first"))
    for count in range(12):
        change = {"data": {f"k{count}": "1"}}
        path = f"{MAPS}/a?fieldManager=m{count:02}"
        _, item = await api.send(Request("PATCH", path, change, MERGE))
    result = managers(item)
    assert len(result) == 10
    assert {"f:k0", "f:k1", "f:k2"} <= set(result["ancient-changes"])


async def test_an_apply_needs_the_permission_to_create(api: OwnApi) -> None:
    api.guard.forbidden = {"create"}
    status, error = await apply(api, "one", x="1")
    assert (status, error["reason"]) == (403, "Forbidden")
    api.guard.forbidden = set()
    await apply(api, "one", x="1")
    api.guard.forbidden = {"create"}
    assert (await apply(api, "one", x="2"))[0] == 200


@pytest.mark.parametrize(
    "changes",
    [
        {"metadata": 3},
        {"metadata": {"name": "a", "labels": []}},
        {"metadata": {"name": "a", "finalizers": [{}]}},
        {"metadata": {"name": "a", "finalizers": 1}},
        {"metadata": {"name": "a", "ownerReferences": [3, None]}},
        {"data": "x"},
        {"data": {"x": {"y": 1}}},
        {"metadata": {"name": "a", "ownerReferences": [{"uid": {}}]}},
        {"kind": 1},
    ],
)
async def test_a_configuration_of_another_type_is_rejected(
    api: OwnApi, changes: dict[str, Any]
) -> None:
    path = f"{MAPS}/a?fieldManager=one"
    for _ in range(2):
        status, error = await api.send(
            Request("PATCH", path, {**config_map(x="1"), **changes}, APPLY)
        )
        assert status in {400, 422}, error
        assert (await apply(api, "one", x="1", y="1"))[0] < 300


async def create_replica_set(api: OwnApi, **metadata: object) -> None:
    labels, containers = {"a": "b"}, [{"name": "c", "image": "i"}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    spec = {"selector": {"matchLabels": labels}, "template": template, "replicas": 4}
    await api.send(Request("POST", SETS, {"metadata": {"name": "s", **metadata}, "spec": spec}))


async def test_an_applied_scale_changes_only_the_replicas(api: OwnApi) -> None:
    """Its metadata was applied to the parent, and it became the last applied configuration."""
    annotations = {LAST_APPLIED_ANNOTATION: "{}"}
    await create_replica_set(api, annotations=annotations)
    scale = {**SCALE, "metadata": {"name": "s", "finalizers": ["a/b"]}, "spec": {"replicas": 2}}
    await api.send(Request("PATCH", f"{SETS}/s/scale?fieldManager=kubectl&force=1", scale, APPLY))
    _, item = await api.send(Request("GET", f"{SETS}/s"))
    assert "finalizers" not in item["metadata"]
    assert (item["spec"]["replicas"], item["metadata"]["annotations"]) == (2, annotations)


async def test_an_applied_scale_of_another_object_is_rejected(api: OwnApi) -> None:
    """It scaled the object in the URL."""
    await create_replica_set(api)
    scale = {**SCALE, "metadata": {"name": "other"}, "spec": {"replicas": 0}}
    request = Request("PATCH", f"{SETS}/s/scale?fieldManager=one&force=true", scale, APPLY)
    assert (await api.send(request)).status == 400


async def test_an_applied_scale_without_replicas_is_zero(api: OwnApi) -> None:
    """It was the default of a Deployment."""
    await create_replica_set(api)
    path = f"{SETS}/s/scale?fieldManager=one&force=true"
    for body, count in (({"replicas": 3}, 3), ({}, 0)):
        _, item = await api.send(Request("PATCH", path, {**SCALE, "spec": body}, APPLY))
        assert item["spec"].get("replicas", 0) == count


@pytest.mark.parametrize(
    "fields", [{"x": {}}, {"f:a": 1}, {"k:3": {}}, {"k:{": {}}, {":": {}}, {"v:null": {}}]
)
async def test_malformed_managed_fields_of_a_client_are_ignored(
    api: OwnApi, fields: dict[str, Any]
) -> None:
    _, first = await apply(api, "one", x="1")
    entry = {**first["metadata"]["managedFields"][0], "fieldsV1": fields}
    change = {"metadata": {"managedFields": [entry]}}
    assert await api.send(Request("PATCH", f"{MAPS}/a", change, MERGE)) == (200, first)


async def test_an_object_can_outgrow_its_last_applied_annotation(api: OwnApi) -> None:
    """The apply was rejected for the size of the annotation that the server had set."""
    metadata = {"name": "a", "annotations": {LAST_APPLIED_ANNOTATION: "{}"}}
    await api.send(Request("POST", MAPS, {"metadata": metadata}))
    status, item = await apply(api, "kubectl", x="x" * 300_000)
    assert (status, item["metadata"].get("annotations")) == (200, None)


async def test_an_apply_that_creates_ignores_the_resource_version(api: OwnApi) -> None:
    """An exported manifest got an internal error."""
    item = {**config_map(), "metadata": {"name": "a", "resourceVersion": "5"}}
    assert (await api.send(Request("PATCH", f"{MAPS}/a?fieldManager=a", item, APPLY))).status == 201
