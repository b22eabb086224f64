"""Custom objects are converted by webhooks like by a real kube-apiserver."""

from __future__ import annotations

import copy
import json
import threading
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import OwnApi, RealApiServer, Request
from tests.support.orchestrator.webhook_server import WebhookServer
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

from decube.registry.custom import compiled_schema
from decube.registry.webhooks import conversion
from decube.store.types import KeyRange, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.custom_types import CustomResourceVersion

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
NEW = "/apis/example.com/v1/namespaces/default/boxes"
OLD = "/apis/example.com/v1beta1/namespaces/default/boxes"
MERGE = "application/merge-patch+json"
SERVERS_OWN = ("uid", "resourceVersion", "creationTimestamp", "managedFields", "continue", "reason")
NAMES = {"plural": "boxes", "singular": "box", "kind": "Box", "listKind": "BoxList"}
INVALID_METADATA: dict[str, dict[str, object]] = {
    "label-type": {"labels": {"a": 1}},
    "label-value": {"labels": {"a": "b c"}},
    "annotations-type": {"annotations": "a"},
    "annotation-key": {"annotations": {"a b": "c"}},
}
"""What the webhook sets in the boxes with these names."""


@pytest.fixture(scope="module")
def webhooks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path_factory.mktemp("authority"))) as server:
        server.responders["/convert"] = convert
        yield server


def convert(request: dict[str, Any]) -> dict[str, Any]:
    """Return the response to a review of conversions."""
    items, version = request["objects"], request["desiredAPIVersion"]
    if any(item["spec"].get("size") == "wrong" for item in items):
        return {"result": {"status": "Failed", "message": "this is not a size"}}
    found = [converted(item, version) for item in items]
    return {"result": {"status": "Success"}, "convertedObjects": found}


def converted(item: dict[str, Any], version: str) -> dict[str, Any]:
    """Convert a box: its `size` is `width` and `height` in the new version."""
    new = copy.deepcopy(item)
    if version.endswith("/v1"):
        width, height = new["spec"].pop("size").split("x")
        new["spec"] |= {"width": int(width), "height": int(height)}
    else:
        new["spec"]["size"] = f"{new['spec'].pop('width')}x{new['spec'].pop('height')}"
    new["spec"]["unknown"] = True  # It was stored and served, instead of pruned.
    new["metadata"]["labels"] = {"converted": version.rpartition("/")[2]}
    new["metadata"] |= INVALID_METADATA.get(new["metadata"]["name"], {})
    return {**new, "apiVersion": version}


def definition(webhooks: WebhookServer) -> dict[str, Any]:
    """Return the definition of boxes, which are stored in the new version."""
    number, text = {"type": "integer"}, {"type": "string"}
    fields = {"v1beta1": {"size": text}, "v1": {"width": number, "height": number}}
    client = webhooks.client_config("/convert")
    webhook = {"clientConfig": client, "conversionReviewVersions": ["v1"]}
    return {
        "metadata": {"name": "boxes.example.com"},
        "spec": {
            "group": "example.com",
            "names": NAMES,
            "scope": "Namespaced",
            "conversion": {"strategy": "Webhook", "webhook": webhook},
            "versions": [
                {
                    "name": version,
                    "served": True,
                    "storage": version == "v1",
                    "selectableFields": [{"jsonPath": f".spec.{name}"} for name in properties],
                    "schema": {
                        "openAPIV3Schema": {
                            "type": "object",
                            "properties": {"spec": {"type": "object", "properties": properties}},
                        }
                    },
                }
                for version, properties in fields.items()
            ],
        },
    }


def compared(value: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return a value without what always differs."""
    if isinstance(value, dict):
        return {name: compared(one) for name, one in value.items() if name not in SERVERS_OWN}
    return [compared(element) for element in value] if isinstance(value, list) else value


async def establish_boxes(own: OwnApi, webhooks: WebhookServer) -> None:
    condition = {"type": "Established", "status": "True", "reason": "a", "message": "b"}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"acceptedNames": NAMES, "storedVersions": ["v1"], "conditions": [condition]}
    assert (await own.send(Request("POST", DEFINITIONS, definition(webhooks)))).status == 201
    path = f"{DEFINITIONS}/boxes.example.com/status"
    assert (await own.send(Request("PATCH", path, {"status": status}, MERGE))).status == 200


async def test_large_conversions_share_schemas_and_leave_the_event_loop(
    webhooks: WebhookServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each served version compiled the schemas of all versions, and pruning blocked the loop."""
    get_compiled_schema, schemas, threads = compiled_schema.get_compiled_schema, set(), set()

    def record(version: CustomResourceVersion) -> object:
        schemas.add(version)
        threads.add(threading.current_thread())
        return get_compiled_schema(version)

    monkeypatch.setattr(conversion, "get_compiled_schema", record)
    metadata = {"name": "a", "annotations": {"a": "a" * 150_000}}
    box = {"apiVersion": "example.com/v1beta1", "kind": "Box", "metadata": metadata}
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        await establish_boxes(own, webhooks)
        created = await own.send(Request("POST", OLD, {**box, "spec": {"size": "1x2"}}))
        assert created.status == 201
        for kind in own.watch_caches.catalogue.custom_kinds():
            assert kind.custom
            assert set(kind.custom.all_versions.values()) == schemas
    assert threading.current_thread() not in threads


async def check_that_the_webhook_gets_new_defaults(own: OwnApi, real: RealApiServer) -> None:
    """Add a default to the stored version. Older objects were converted without it."""
    path = "/spec/versions/%d/schema/openAPIV3Schema/properties/spec/properties/depth"
    patch = [
        {"op": "add", "path": path % 0, "value": {"type": "integer"}},
        {"op": "add", "path": path % 1, "value": {"type": "integer", "default": 7}},
    ]
    sent = Request(
        "PATCH", f"{DEFINITIONS}/boxes.example.com", patch, "application/json-patch+json"
    )
    real.send(sent)
    revision = int((await own.send(sent)).item["metadata"]["resourceVersion"])
    await own.watch_caches.definitions.cache.wait_until(Revision(revision))
    read = Request("GET", f"{OLD}/a")
    wait_until(lambda: real.send(read).item.get("spec", {}).get("depth") == 7, "defaulted")
    assert (await own.send(read)).item["spec"].get("depth") == 7


async def test_objects_are_converted_for_reads_and_writes(
    real: RealApiServer, webhooks: WebhookServer
) -> None:
    """Definitions with such a webhook were rejected."""
    box = {"apiVersion": "example.com/v1beta1", "kind": "Box", "metadata": {"name": "a"}}
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        assert real.send(Request("POST", DEFINITIONS, definition(webhooks))).status == 201
        await establish_boxes(own, webhooks)
        wait_until(lambda: real.exchange(Request("GET", NEW)).status == 200, "boxes are served")
        for request in (
            # Dry runs did not call the webhook, and so accepted what a write could not store.
            Request("POST", f"{OLD}?dryRun=All", {**box, "spec": {"size": "wrong"}}),
            Request("POST", f"{OLD}?dryRun=All", {**box, "spec": {"size": "1x2"}}),
            Request("POST", OLD, {**box, "spec": {"size": "1x2"}}),
            Request("PATCH", f"{OLD}/a?dryRun=All", {"spec": {"size": "wrong"}}, MERGE),
            Request("PATCH", f"{OLD}/a?dryRun=All", {"spec": {"size": "2x2"}}, MERGE),
            Request("GET", f"{NEW}/a"),
            Request("GET", f"{OLD}/a"),
            Request("PATCH", f"{OLD}/a", {"spec": {"size": "3x4"}}, MERGE),
            Request("PATCH", f"{NEW}/a", {"spec": {"height": 5}}, MERGE),
            Request("GET", OLD),
            Request("GET", NEW),
            Request("PATCH", f"{OLD}/a", {"spec": {"size": "wrong"}}, MERGE),
            Request("GET", f"{NEW}/a"),
        ):
            expected, found = real.send(request), await own.send(request)
            assert (found.status, compared(found.item)) == (
                expected.status,
                compared(expected.item),
            ), request
        # These were stored, and those of a wrong type were then unreadable.
        for name in INVALID_METADATA:
            sent = Request(
                "POST", OLD, {**box, "metadata": {"name": name}, "spec": {"size": "1x2"}}
            )
            assert (await own.send(sent)).status == real.send(sent).status == 500, name
        lines = await own.watch(OLD)
        assert json.loads(await anext(lines))["object"]["spec"] == {"size": "3x5"}
        await own.send(Request("PATCH", f"{NEW}/a", {"spec": {"height": 6}}, MERGE))
        change = json.loads(await anext(lines))
        assert (change["type"], change["object"]["spec"]) == ("MODIFIED", {"size": "3x6"})
        await lines.aclose()
        lines = await own.watch(OLD, "watch=1&fieldSelector=spec.size%3D3x7")
        assert await anext(lines) == b""
        for height, event_type in ((7, "ADDED"), (6, "DELETED")):
            await own.send(Request("PATCH", f"{NEW}/a", {"spec": {"height": height}}, MERGE))
            change = json.loads(await anext(lines))
            assert (change["type"], change["object"]["spec"]) == (event_type, {"size": "3x7"})
        await lines.aclose()
        key = b"/decube/kubernetes/example.com/boxes/default/a"
        (row,) = (await store.range(RangeRequest(range=KeyRange(key)))).kvs
        assert json.loads(row.value)["spec"] == {"width": 3, "height": 6}
        assert (await own.send(Request("DELETE", f"{OLD}/a"))).status == 200
        # The selector of a `deletecollection` saw the stored version, and matched nothing.
        await own.send(Request("POST", OLD, {**box, "spec": {"size": "1x2"}}))
        deleted = await own.send(Request("DELETE", f"{OLD}?fieldSelector=spec.size%3D1x2"))
        assert [item["spec"] for item in deleted.item["items"]] == [{"size": "1x2"}]
        assert (await own.send(Request("GET", f"{NEW}/a"))).status == 404
        await own.send(Request("POST", OLD, {**box, "spec": {"size": "1x2"}}))
        await check_that_the_webhook_gets_new_defaults(own, real)
    # The real server outlives the webhook, which it would call again and again.
    assert real.send(Request("DELETE", f"{DEFINITIONS}/boxes.example.com")).status == 200
