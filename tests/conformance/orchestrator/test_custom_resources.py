"""Custom resources and their definitions are defaulted and validated like in a real server."""

from __future__ import annotations

import base64
from itertools import count
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.kube.metadata import Object

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
MERGE = "application/merge-patch+json"
TEXT, INTEGER = {"type": "string"}, {"type": "integer"}
EMBEDDED = {"type": "object", "x-kubernetes-embedded-resource": True}
TEMPLATE = EMBEDDED | {"x-kubernetes-preserve-unknown-fields": True}
POD = {"apiVersion": "v1", "kind": "Pod"}
_NUMBERS = count()


def struct(**properties: Object) -> Object:
    return {"type": "object", "properties": properties}


def version(name: str, spec: Object, **fields: object) -> Object:
    """Return a version of a CRD. Objects are stored in `v1`."""
    schema = {"openAPIV3Schema": struct(spec=spec)}
    return {"name": name, "served": True, "storage": name == "v1", "schema": schema, **fields}


def outcome(response: JsonResponse) -> tuple[int, object]:
    """Return the status with the causes of an error, or with the `spec` of each box."""
    item = response.item
    if item["kind"] == "Status":
        causes = item.get("details", {}).get("causes", ())
        # Kubernetes has one path for the schemas of all versions, if they are equal.
        fields = (cause["field"].rpartition("openAPIV3Schema")[2] for cause in causes)
        return response.status, sorted(fields)
    if item["kind"] == "CustomResourceDefinition":
        return response.status, None
    return response.status, [obj.get("spec") for obj in item.get("items", [item])]


class Comparison:
    """Sends the same requests about the CRD of boxes to both servers."""

    def __init__(self, own: OwnApi, real: RealApiServer) -> None:
        self.own, self.real = own, real
        self.group = f"custom-{next(_NUMBERS)}.example.com"
        self.definition = f"{DEFINITIONS}/boxes.{self.group}"

    def boxes(self, version: str = "v1") -> str:
        return f"/apis/{self.group}/{version}/namespaces/default/boxes"

    def box(self, spec: object, version: str = "v1") -> Object:
        names = {"apiVersion": f"{self.group}/{version}", "kind": "Box"}
        return {**names, "metadata": {"name": "a"}, "spec": spec}

    async def send(self, *request: Any) -> JsonResponse:  # noqa: ANN401 - the fields of a Request
        sent = Request(*request)
        expected, found = self.real.send(sent), await self.own.send(sent)
        assert outcome(found) == outcome(expected), (sent, found, expected)
        return found

    async def create_definition(self, *versions: Object, query: str = "") -> JsonResponse:
        names = {"plural": "boxes", "kind": "Box"}
        spec = {"group": self.group, "names": names, "scope": "Namespaced", "versions": versions}
        crd = {"metadata": {"name": f"boxes.{self.group}"}, "spec": spec}
        return await self.send("POST", DEFINITIONS + query, crd)

    async def establish(self, *versions: Object) -> None:
        assert (await self.create_definition(*versions)).status == 201
        wait_until(lambda: "InitialNamesAccepted" in str(self._real_status()), "established")
        patch = Request("PATCH", f"{self.definition}/status", self._real_status(), MERGE)
        await self._wait_until_served(await self.own.send(patch))
        wait_until(lambda: self.real.exchange(Request("GET", self.boxes())).status == 200, "served")

    async def change(self, *versions: Object) -> None:
        """Replace the versions. A further one shows when the real server has noticed."""
        patch = {"spec": {"versions": [*versions, version("v9", TEXT)]}}
        await self._wait_until_served(await self.send("PATCH", self.definition, patch, MERGE))
        probe = Request("GET", self.boxes("v9"))
        wait_until(lambda: self.real.exchange(probe).status == 200, "changed")

    def _real_status(self) -> Object:
        return {"status": self.real.send(Request("GET", self.definition)).item["status"]}

    async def _wait_until_served(self, crd: JsonResponse) -> None:
        revision = Revision(int(crd.item["metadata"]["resourceVersion"]))
        await self.own.watch_caches.definitions.cache.wait_until(revision)


@pytest.fixture
async def both(real: RealApiServer) -> AsyncIterator[Comparison]:
    async with embedded() as store:
        comparison = Comparison(OwnApi(store), real)
        await comparison.own.start()
        yield comparison
    real.send(Request("DELETE", comparison.definition))


async def test_reads_have_the_defaults_of_the_stored_version(both: Comparison) -> None:
    """They had those of the requested version, so the value depended on the client's version."""

    def spec(**defaults: str) -> Object:
        fields = {name: TEXT | {"default": value} for name, value in defaults.items()}
        return {"type": "array", "items": struct(**dict.fromkeys("abcd", TEXT) | fields)}

    await both.establish(version("v1", spec(a="stored")), version("v2", spec(b="requested")))
    boxes = both.boxes("v2")
    await both.send("POST", f"{boxes}?dryRun=All", both.box([{}], "v2"))
    await both.send("POST", boxes, both.box([{}], "v2"))
    await both.send("PATCH", f"{boxes}/a", {"spec": [{}, {}]}, MERGE)
    await both.change(
        version("v1", spec(c="stored", only_stored="stored")),
        version("v2", spec(c="requested", d="requested")),
    )
    for path in (boxes, f"{boxes}/a", both.boxes()):
        await both.send("GET", path)
    await both.send("PATCH", f"{boxes}/a", {"metadata": {"labels": {"a": "b"}}}, MERGE)


async def test_embedded_metadata_gets_defaults(both: Comparison) -> None:
    """The CRD was rejected for a default `metadata`, and defaults of its fields had no effect."""
    default = {"default": {"name": "a", "unknown": "b"}}
    fields = struct(name=TEXT | {"default": "a"}, unknown=TEXT | {"default": "b"})
    schema = struct(
        whole=TEMPLATE | {"default": POD | {"metadata": default["default"]}},
        metadata=struct(metadata={"type": "object"} | default) | EMBEDDED,
        fields=struct(metadata=fields) | EMBEDDED,
    )
    await both.establish(version("v1", schema))
    for metadata in ({}, {"metadata": {"labels": {"a": "b"}}}, {"metadata": {"name": "c"}}):
        box = both.box({"metadata": POD | metadata, "fields": POD | metadata})
        assert (await both.send("POST", f"{both.boxes()}?dryRun=All", box)).status == 201


async def test_embedded_resources_are_validated(both: Comparison) -> None:
    """Only their labels were."""
    await both.establish(version("v1", TEMPLATE))
    for fields in (
        {"kind": "%"},
        {"apiVersion": "a/b/c"},
        {"metadata": {"name": ".."}},
        {"metadata": {"generateName": "a/"}},
        {"metadata": {"namespace": "A"}},
        {"metadata": {"labels": {"a": "b c"}, "annotations": {"a b": ""}, "finalizers": ["a b"]}},
    ):
        assert (await both.send("POST", both.boxes(), both.box(POD | fields))).status == 422
    valid = POD | {"metadata": {"name": "Any Name", "generateName": "..", "finalizers": ["a"]}}
    assert (await both.send("POST", both.boxes(), both.box(valid))).status == 201
    await both.send("PATCH", f"{both.boxes()}/a", {"spec": {"kind": "%"}}, MERGE)


@pytest.mark.parametrize(
    "schema",
    [
        EMBEDDED,
        TEMPLATE | {"additionalProperties": TEXT},
        struct(a=TEXT) | EMBEDDED | {"x-kubernetes-int-or-string": True},
        TEMPLATE | {"default": {"apiVersion": "v1"}},
        {"type": "array", "items": TEXT, "not": {"items": [{"minLength": 1}]}},
    ],
    ids=str,
)
async def test_invalid_schemas_are_rejected(both: Comparison, schema: Object) -> None:
    """They were accepted, and the content of the first was silently pruned."""
    assert (await both.create_definition(version("v1", schema), query="?dryRun=All")).status == 422


async def test_reordering_a_map_list_is_no_change_for_ratcheting(both: Comparison) -> None:
    """The update was rejected for a `maxItems` that the stored list exceeded too."""
    items = struct(name=TEXT) | {"required": ["name"]}
    keys = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    schema = {"type": "array", "items": items, **keys}
    await both.establish(version("v1", schema))
    await both.send("POST", both.boxes(), both.box([{"name": "a"}, {"name": "b"}]))
    await both.change(version("v1", schema | {"maxItems": 1}))
    for names, status in (("ba", 200), ("bc", 422)):
        patch = {"spec": [{"name": name} for name in names]}
        assert (await both.send("PATCH", f"{both.boxes()}/a", patch, MERGE)).status == status


async def test_brackets_in_a_scale_path_are_part_of_a_name(both: Comparison) -> None:
    """Such a CRD could not be installed."""
    scale = {"specReplicasPath": ".spec.a[0]", "statusReplicasPath": ".status.b[0]"}
    await both.establish(version("v1", struct(**{"a[0]": INTEGER}), subresources={"scale": scale}))
    await both.send("POST", both.boxes(), both.box({"a[0]": -1}))
    await both.send("POST", both.boxes(), both.box({"a[0]": 1}))
    await both.send("PATCH", f"{both.boxes()}/a/scale", {"spec": {"replicas": 2}}, MERGE)
    assert (await both.send("GET", f"{both.boxes()}/a")).item["spec"] == {"a[0]": 2}


async def test_an_update_cannot_break_the_ca_bundle(both: Comparison, tmp_path: Path) -> None:
    """The placeholder of a manifest replaced the injected CA, and broke all conversions."""
    await both.establish(version("v1", TEXT))
    valid = base64.b64encode(TestCa(tmp_path).ca_file.read_bytes()).decode()
    for bundle, status in (("Cg==", 422), (valid, 200), ("Cg==", 422)):
        client = {"url": "https://127.0.0.1:1/", "caBundle": bundle}
        webhook = {"clientConfig": client, "conversionReviewVersions": ["v1"]}
        patch = {"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}}
        assert (await both.send("PATCH", both.definition, patch, MERGE)).status == status


async def test_a_deleted_definition_is_terminating(both: Comparison) -> None:
    """It had the condition only while objects of its kind were left."""
    await both.establish(version("v1", TEXT))
    request = Request("DELETE", both.definition)
    found, expected = (
        response.item["status"]["conditions"][-1] | {"lastTransitionTime": ""}
        for response in (await both.own.send(request), both.real.send(request))
    )
    assert found == expected
