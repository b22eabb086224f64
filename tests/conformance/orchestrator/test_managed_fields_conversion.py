"""Managed fields follow the fields that a conversion webhook renames, like in a kube-apiserver."""

from __future__ import annotations

import asyncio
import copy
import secrets
from random import Random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.effort import tries
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, RealApiServer, Request
from tests.support.orchestrator.webhook_server import WebhookServer
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
MERGE, APPLY = "application/merge-patch+json", "application/apply-patch+yaml"
PATHS = {
    "v1": {"size": "size", "zone": "zone", "ports": "ports", "tier": "tier", "note": "note"},
    "v2": {"size": "count", "zone": "at.zone", "ports": "at.ports", "tier": "rank", "note": "note"},
    "v3": {"size": "zone", "zone": "size", "ports": "doors", "tier": "tier", "note": "note"},
}
"""The path of each field below `spec`. `v1` is the storage version, and `v3` is not served."""
UNCONVERTIBLE = 13


def spec_in(version: str, values: dict[str, Any]) -> dict[str, Any]:
    spec: dict[str, Any] = {}
    for field, value in values.items():
        parent, _, name = PATHS[version][field].rpartition(".")
        (spec.setdefault(parent, {}) if parent else spec)[name] = value
    return spec


def convert(request: dict[str, Any]) -> dict[str, Any]:
    items, version = copy.deepcopy(request["objects"]), request["desiredAPIVersion"]
    for item in items:
        spec, values = item.get("spec") or {}, {}
        for field, path in PATHS[item["apiVersion"][-2:]].items():
            parent, _, name = path.rpartition(".")
            if (value := ((spec.get(parent) or {}) if parent else spec).get(name)) is not None:
                values[field] = value
        if values.get("size") == UNCONVERTIBLE:
            return {"result": {"status": "Failed", "message": "this is not a size"}}
        item["apiVersion"] = version
        item.setdefault("metadata", {})  # Kubernetes prunes it, but requires it in the response.
        if item.get("spec") is not None:
            item["spec"] = spec_in(version[-2:], values)
    return {"result": {"status": "Success"}, "convertedObjects": items}


def schema_of(version: str) -> dict[str, Any]:
    number = {"type": "integer"}
    port = {"type": "object", "required": ["id"], "properties": {"id": number, "to": number}}
    ports = {"type": "array", "items": port, "x-kubernetes-list-type": "map"}
    ports["x-kubernetes-list-map-keys"] = ["id"]
    types = {"ports": ports, "tier": {**number, "default": 0}}
    fields = spec_in(version, {field: types.get(field, number) for field in PATHS[version]})
    if "at" in fields:
        fields["at"] = {"type": "object", "properties": fields["at"]}
    return {"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}}


def compared(response: JsonResponse) -> object:
    if response.status >= 400:
        return response.status, sorted(response.item.get("details", {}).get("causes", []), key=str)
    metadata = response.item["metadata"]
    entries = {
        (entry["manager"], entry["operation"], entry["apiVersion"]): entry["fieldsV1"]
        for entry in metadata.get("managedFields", ())
    }
    return response.status, response.item.get("spec"), metadata.get("labels"), entries


class Crates:
    """Writes the custom resources of one group to both servers, and compares the responses."""

    def __init__(self, real: RealApiServer, own: OwnApi, group: str) -> None:
        self.real, self.own, self.group = real, own, group

    def request(self, name: str, query: str, version: str, media: str, **values: object) -> Request:
        """Return a patch of the field manager that `query` starts with."""
        metadata = {
            "name": name,
            **({"labels": values.pop("labels")} if "labels" in values else {}),
        }
        item = {"apiVersion": f"{self.group}/{version}", "kind": "Crate", "metadata": metadata}
        path = f"/apis/{self.group}/{version}/crates/{name}?fieldManager={query}"
        return Request("PATCH", path, {**item, "spec": spec_in(version, values)}, media)

    async def check(self, request: Request) -> JsonResponse:
        expected, found = self.real.send(request), await self.own.send(request)
        assert compared(found) == compared(expected), (request, found.item, expected.item)
        return found


@pytest.fixture(scope="module")
def webhooks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path_factory.mktemp("authority"))) as server:
        server.responders["/convert"] = convert
        yield server


@pytest.fixture
async def crates(real: RealApiServer, webhooks: WebhookServer) -> AsyncIterator[Crates]:
    # The real server deletes a definition in the background, so each test has its own.
    group = f"g{secrets.token_hex(6)}.example.com"
    path = f"{DEFINITIONS}/crates.{group}"
    names = {"plural": "crates", "singular": "crate", "kind": "Crate", "listKind": "CrateList"}
    webhook = {
        "clientConfig": webhooks.client_config("/convert"),
        "conversionReviewVersions": ["v1"],
    }
    versions = [
        {"name": name, "served": name != "v3", "storage": name == "v1"}
        | {"schema": {"openAPIV3Schema": schema_of(name)}}
        for name in PATHS
    ]
    spec = {"group": group, "names": names, "scope": "Cluster", "versions": versions}
    spec["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    create = Request("POST", DEFINITIONS, {"metadata": {"name": f"crates.{group}"}, "spec": spec})
    condition = {"type": "Established", "status": "True", "reason": "a", "message": "b"}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"acceptedNames": names, "storedVersions": ["v1"], "conditions": [condition]}
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        assert real.send(create).status == (await own.send(create)).status == 201
        establish = Request("PATCH", f"{path}/status", {"status": status}, MERGE)
        assert (await own.send(establish)).status == 200
        listing = Request("GET", f"/apis/{group}/v1/crates")
        wait_until(lambda: real.exchange(listing).status == 200, "crates are served")
        yield Crates(real, own, group)
    # The real server outlives the webhook, which it would call again and again.
    assert real.send(Request("DELETE", path)).status == 200


async def test_renamed_fields_conflict_and_are_pruned(crates: Crates) -> None:
    """Paths of different versions were compared as if no field had been renamed."""
    check, request = crates.check, crates.request
    await check(request("a", "old", "v1", APPLY, size=1, zone=1, tier=1))
    assert (await check(request("a", "new", "v2", APPLY, size=2))).status == 409
    moved = await check(request("a", "old", "v2", APPLY, size=1))
    assert moved.item["spec"] == {"count": 1, "rank": 0}
    await check(request("a", "patcher", "v1", MERGE, size=3))

    # A failing webhook fails an apply. An update keeps the managers: Kubernetes 1.34 drops them.
    before = await check(request("a", "new", "v2", APPLY, zone=1))
    failed = await check(request("a", "old&force=true", "v1", APPLY, size=UNCONVERTIBLE))
    assert failed.status == 500
    updated = await crates.own.send(request("a", "other", "v1", MERGE, size=UNCONVERTIBLE))
    assert updated.item["metadata"]["managedFields"] == before.item["metadata"]["managedFields"]


async def test_managers_of_versions_that_are_not_served(crates: Crates) -> None:
    await crates.check(crates.request("a", "old", "v1", APPLY, size=1))
    entry = {"manager": "gone", "operation": "Apply", "apiVersion": f"{crates.group}/v3"}
    entries = [{**entry, "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:zone": {}}}}]
    path = f"/apis/{crates.group}/v1/crates/a"
    await crates.check(Request("PATCH", path, {"metadata": {"managedFields": entries}}, MERGE))
    resize = crates.request("a", "old", "v1", APPLY, size=2)
    assert (await crates.check(resize)).status == 409

    path = f"{DEFINITIONS}/crates.{crates.group}"
    steps = [{"op": "remove", "path": "/spec/versions/2"}]
    removal = Request("PATCH", path, steps, "application/json-patch+json")
    assert crates.real.send(removal).status == (await crates.own.send(removal)).status == 200
    wait_until(lambda: crates.real.exchange(resize).status != 409, "the version is gone")
    async with asyncio.timeout(WAIT_S_MAX):
        while (found := await crates.own.send(resize)).status == 409:  # noqa: ASYNC110 - no event
            await asyncio.sleep(0)
    assert (found.status, crates.real.send(resize).status) == (200, 500), "a known difference"


@pytest.mark.effort
async def test_random_writes_in_two_versions(crates: Crates) -> None:
    for seed in range(tries(quick=2, slow=25)):
        random = Random(seed)  # noqa: S311 - not for secrets
        for step in range(12):
            values: dict[str, Any] = {field: random.randrange(2) for field in PATHS["v1"]}
            ports = random.sample(range(3), random.randint(1, 2))
            values["ports"] = [{"id": port, "to": random.randrange(2)} for port in ports]
            values["labels"] = {random.choice("ab"): random.choice("xy")}
            values = dict(random.sample(list(values.items()), random.randint(1, 4)))
            query, media = random.choice("abc"), APPLY
            if step and random.random() < 0.3:
                media = MERGE
                values |= dict.fromkeys(random.sample(list(PATHS["v1"]), random.randrange(2)))
            elif random.random() < 0.5:
                query += "&force=true"
            version = random.choice(("v1", "v2"))
            await crates.check(crates.request(f"s{seed}", query, version, media, **values))
