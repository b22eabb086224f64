"""The status of CustomResourceDefinitions, and what their custom resources show."""

from __future__ import annotations

import asyncio
import gc
import weakref
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.controllers import cluster, snapshot_of
from tests.support.store.backends import embedded

from decube.controllers.custom_resource_definition import CustomResourceDefinitionController
from decube.controllers.garbage_collector import controller as garbage_collector
from decube.kube.conditions import find_condition
from decube.kube.kinds import CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS
from decube.kube.metadata import new_controller_reference
from decube.registry.options import DeleteOptions, WriteOptions
from decube.store.types import KeyRange, RangeRequest, RangeResult, Revision
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.orchestrator.controllers import Json

    from decube.store.protocol import Store

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
ROUTES = "/apis/example.com/v1/routes"
ROUTES_V2 = "/apis/example.com/v2/routes"
MERGE = "application/merge-patch+json"
ROUTE = {"apiVersion": "example.com/v1", "kind": "Route", "metadata": {"name": "a"}}
APPROVAL = "api-approved.kubernetes.io"


def definition(group: str, approval: str = "", **version: object) -> Json:
    names = {"plural": "routes", "singular": "route", "kind": "Route", "listKind": "RouteList"}
    status = {"type": "object", "properties": {"phase": {"type": "string"}}}
    schema = {"type": "object", "properties": {"status": status | {"default": {"phase": "New"}}}}
    served = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"routes.{group}", "annotations": {APPROVAL: approval}},
        "spec": {
            "group": group,
            "scope": "Cluster",
            "names": names,
            "versions": [served | version],
        },
        "status": {
            "acceptedNames": names,
            "conditions": [{"type": "Established", "status": "True"}],
        },
    }


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        yield own


async def establish(api: OwnApi, crd: Json) -> None:
    assert (await api.send(Request("POST", DEFINITIONS, crd))).status == 201
    path = f"{DEFINITIONS}/{crd['metadata']['name']}/status"
    assert (await api.send(Request("PATCH", path, {"status": crd["status"]}, MERGE))).status == 200


@pytest.mark.parametrize(
    ("approval", "expected"),
    [
        ("https://example.com/1", ("True", "approved in https://example.com/1")),
        ("unapproved, a trial", ("False", 'not approved: "unapproved, a trial"')),
    ],
)
async def test_a_protected_group_has_a_condition(approval: str, expected: tuple[str, str]) -> None:
    async with cluster() as it:
        crd = definition("a.k8s.io", approval)
        crd["metadata"]["namespace"] = ""
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, crd)
        await it.until(lambda: "NoConflicts" in str(it.all(CUSTOM_RESOURCE_DEFINITIONS)), "named")
        crd = await it.registry.get(CUSTOM_RESOURCE_DEFINITIONS, "", "routes.a.k8s.io")
    condition = find_condition(crd["status"]["conditions"], "KubernetesAPIApprovalPolicyConformant")
    assert condition
    assert (condition["status"], condition["message"]) == expected
    assert "kube-apiserver" in [entry["manager"] for entry in crd["metadata"]["managedFields"]]


async def test_an_update_cannot_remove_the_approval(api: OwnApi) -> None:
    await establish(api, definition("a.k8s.io", "unapproved"))
    patch = {"metadata": {"annotations": {APPROVAL: None}}}
    response = await api.send(Request("PATCH", f"{DEFINITIONS}/routes.a.k8s.io", patch, MERGE))
    assert "protected groups must have approval annotation" in response.item["message"]


async def test_the_schemas_of_other_definitions_are_not_decoded(api: OwnApi) -> None:
    """Each plan decoded all CRDs, so the time to install add-ons grew with its square."""
    definitions = [definition(f"group-{number}.example.com") for number in range(3)]
    definitions[0]["metadata"]["uid"] = "first"
    snapshot = snapshot_of(datetime(2030, 1, 1, tzinfo=UTC), *definitions)
    controller = CustomResourceDefinitionController(api.watch_caches.owner_graph)
    assert controller.plan(definitions[0], snapshot).steps
    assert snapshot.decode_count == 0


def sibling(plural: str, short_name: str) -> Json:
    """Return an established CRD of the group `example.com`."""
    crd = definition("example.com")
    names = {"plural": plural, "kind": plural.title(), "shortNames": [short_name]}
    crd["metadata"] |= {"name": f"{plural}.example.com", "namespace": ""}
    crd["spec"]["names"] = crd["status"]["acceptedNames"] = names
    return crd


async def test_a_change_enqueues_only_the_siblings_with_a_conflict(api: OwnApi) -> None:
    """Each change reconciled the whole API group, and each of those plans read the whole group."""
    waiting = sibling("waiting", "w")
    waiting["status"]["conditions"] = [{"type": "NamesAccepted", "status": "False"}]
    definitions = sibling("changed", "c"), sibling("sharing", "c"), sibling("other", "o"), waiting
    snapshot = snapshot_of(datetime(2030, 1, 1, tzinfo=UTC), *definitions)
    changed, *_ = snapshot.list_undecoded_objects(CUSTOM_RESOURCE_DEFINITIONS)
    (watch,) = CustomResourceDefinitionController(api.watch_caches.owner_graph).all_watches()
    enqueued = {name.partition(".")[0] for _, name in watch.keys(changed, snapshot)}
    assert enqueued == {"changed", "sharing", "waiting"}


async def test_a_definition_is_established_when_its_name_becomes_free() -> None:
    def has_reason(reason: str) -> bool:
        return reason in str([crd["status"] for crd in it.all(CUSTOM_RESOURCE_DEFINITIONS)])

    def rename(crd: Json) -> Json:
        crd["spec"]["names"]["shortNames"] = ["b"]
        return crd

    async with cluster() as it:
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, sibling("first", "a"))
        await it.until(lambda: has_reason("NoConflicts"), "the first has the name")
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, sibling("second", "a"))
        await it.until(lambda: has_reason("ShortNamesConflict"), "the second waits")
        first = ("", "first.example.com")
        await it.registry.update(CUSTOM_RESOURCE_DEFINITIONS, first, rename, WriteOptions())
        await it.until(lambda: not has_reason("NotAccepted"), "the second is established")


@pytest.mark.parametrize("query", ["", "?dryRun=All"])
async def test_a_create_responds_with_the_default_status(api: OwnApi, query: str) -> None:
    """Only reads had the status that Gateways and Flux's objects start with."""
    await establish(api, definition("example.com", subresources={"status": {}}))
    created = await api.send(Request("POST", ROUTES + query, ROUTE | {"status": {"phase": "Old"}}))
    assert created.item["status"] == {"phase": "New"}


async def test_unknown_fields_are_reported_in_sorted_order(api: OwnApi) -> None:
    await establish(api, definition("example.com"))
    route = {"apiVersion": "example.com/v1", "kind": "Route", "b": 1, "a": 1, "metadata": {"c": 1}}
    response = await api.send(Request("POST", f"{ROUTES}?fieldValidation=Strict", route))
    assert response.item["message"].split('"')[3::2] == ["metadata.c", "a", "b"]


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ([], ("date", 0)),
        ([{"name": "A", "type": "string", "jsonPath": ".a", "priority": 10}], ("string", 10)),
    ],
)
async def test_columns_have_their_type_and_priority(
    api: OwnApi, columns: list[Json], expected: tuple[str, int]
) -> None:
    await establish(api, definition("example.com", additionalPrinterColumns=columns))
    table = Request("GET", ROUTES, accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    _, column = (await api.send(table)).item["columnDefinitions"]
    assert (column["type"], column["priority"]) == expected


async def set_versions(api: OwnApi, *versions: Json) -> None:
    patch = {
        "spec": {
            "versions": [definition("", **version)["spec"]["versions"][0] for version in versions]
        }
    }
    response = await api.send(Request("PATCH", f"{DEFINITIONS}/routes.example.com", patch, MERGE))
    revision = Revision(int(response.item["metadata"]["resourceVersion"]))
    await api.watch_caches.definitions.wait_for_revision(revision)


async def test_writes_use_the_storage_version_without_a_webhook() -> None:
    """A migration rewrote nothing, so a later webhook got objects of a removed version."""
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await establish(api, definition("example.com"))
        created = await api.send(Request("POST", ROUTES, ROUTE))
        await set_versions(api, {"storage": False}, {"name": "v2"})
        migrated = await api.send(Request("PUT", f"{ROUTES}/a", created.item))
        assert migrated.item["apiVersion"] == "example.com/v1"
        assert (await api.send(Request("PUT", f"{ROUTES}/a", migrated.item))).item == migrated.item
        rows = await store.range(
            RangeRequest(range=KeyRange.prefix(b"/decube/kubernetes/example.com/"))
        )
        assert rows.kvs[0].value.startswith(b'{"kind":"Route","apiVersion":"example.com/v2"')


async def test_a_watch_ends_when_its_schema_has_changed(api: OwnApi) -> None:
    """Its events lacked the new fields, which an operator's next update then removed."""
    await establish(api, definition("example.com"))
    version = (await api.send(Request("GET", ROUTES))).item["metadata"]["resourceVersion"]
    query = f"watch=1&resourceVersion={version}"
    events = await api.watch(ROUTES, query)
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"port": {"type": "integer"}}}}
    await set_versions(api, {"schema": schema}, {"name": "v2", "schema": schema, "storage": False})
    route = {"apiVersion": "example.com/v2", "kind": "Route", "metadata": {"name": "a"}, "port": 80}
    assert (await api.send(Request("POST", ROUTES_V2, route))).status == 201
    assert await anext(events, None) is None
    assert b'"port":80' in await anext(await api.watch(ROUTES, query))


async def test_a_request_with_an_old_schema_does_not_change_later_events(api: OwnApi) -> None:
    """It put its definition back on the shared watch cache, whose events then lacked defaults."""
    await establish(api, definition("example.com"))
    await api.send(Request("POST", ROUTES, ROUTE))
    (old,) = api.watch_caches.catalogue.custom_kinds()
    route = {"type": "object", "properties": {"port": {"type": "integer", "default": 80}}}
    await set_versions(api, {"schema": {"openAPIV3Schema": route}})
    (new,) = api.watch_caches.catalogue.custom_kinds()
    cache = api.watch_caches.for_kind(new)
    assert api.watch_caches.for_kind(old) is cache
    assert cache.kind is new


@pytest.mark.parametrize("versions", [[{}, {"name": "v2", "storage": False}], [{"served": False}]])
async def test_an_idle_watch_ends_when_its_definition_changes(
    api: OwnApi, versions: list[Json]
) -> None:
    """It went on for a minute or, if its own version was unchanged, forever."""
    await establish(api, definition("example.com"))
    events = await api.watch(ROUTES)
    assert await anext(events) == b""
    await set_versions(api, *versions)
    assert await asyncio.wait_for(anext(events, None), 30) is None


async def test_a_watch_ends_after_the_deletions_of_its_definition(api: OwnApi) -> None:
    """It went on for a minute. It must not end earlier, since no later watch gets the events."""
    await establish(api, definition("example.com"))
    events = await api.watch(ROUTES)
    assert await anext(events) == b""
    await api.send(Request("POST", ROUTES, ROUTE))
    path = f"{DEFINITIONS}/routes.example.com"
    terminating = (await api.send(Request("DELETE", path))).item["metadata"]["resourceVersion"]
    await api.watch_caches.definitions.wait_for_revision(Revision(int(terminating)))
    assert b"ADDED" in await anext(events)
    await api.send(Request("DELETE", f"{ROUTES}/a"))
    await api.send(Request("PATCH", path, {"metadata": {"finalizers": None}}, MERGE))
    async with asyncio.timeout(30):
        assert [b"DELETED" in event async for event in events] == [True]


class _StoreWithHeldRoutes(DelegatingStore):
    """Reads routes only after `is_open` is set."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.is_holding, self.is_open = asyncio.Event(), asyncio.Event()

    async def range(self, request: RangeRequest) -> RangeResult:
        if request.range.key.startswith(b"/decube/kubernetes/example.com/"):
            self.is_holding.set()
            await self.is_open.wait()
        return await self._store.range(request)


@pytest.mark.parametrize("sweep_count", [0, 2])
async def test_a_watch_ends_if_its_definition_is_deleted_while_it_starts(sweep_count: int) -> None:
    """It went on for a minute or, if its cache was stopped before it had loaded, forever."""
    async with embedded() as opened, asyncio.timeout(30):
        api = OwnApi(store := _StoreWithHeldRoutes(opened))
        await api.start()
        await establish(api, definition("example.com"))
        path = f"{DEFINITIONS}/routes.example.com"
        watch = asyncio.create_task(api.watch(ROUTES))
        await store.is_holding.wait()
        await api.send(Request("DELETE", path))
        await api.send(Request("PATCH", path, {"metadata": {"finalizers": None}}, MERGE))
        deleted = Revision(await api.registry.current_store_revision())
        await api.watch_caches.definitions.wait_for_revision(deleted)
        for _ in range(sweep_count):
            api.watch_caches.sweep()
        store.is_open.set()
        assert [event async for event in await watch] == [b""]


async def test_the_cache_of_a_version_stops_once_it_is_unserved_and_unused(api: OwnApi) -> None:
    """It kept its history and its watch of the store for as long as the server ran."""
    caches = api.watch_caches

    def is_cached_after_sweep() -> bool:
        caches.sweep()
        return any(cache.kind.custom for cache in caches.started_caches())

    crd = definition("example.com")
    versions = crd["spec"]["versions"]
    await establish(api, crd)
    await api.send(Request("POST", ROUTES, ROUTE))
    kind, *_ = caches.catalogue.custom_kinds()
    await caches.wait_until_synced(kind)
    assert [is_cached_after_sweep() for _ in range(2)] == [True, True]

    await set_versions(api, *({**version, "served": False} for version in versions))
    assert is_cached_after_sweep()
    stopped = weakref.ref(caches.for_kind(kind))
    assert [is_cached_after_sweep() for _ in range(2)] == [True, False]

    await set_versions(api, *versions)
    assert len((await api.send(Request("GET", ROUTES))).item["items"]) == 1
    gc.collect()
    assert stopped() is None


async def test_a_definition_waits_for_a_valid_ca_bundle() -> None:
    """It was established before its CA was injected, so the first conversions failed."""

    def remove_bundle(crd: Json) -> Json:
        del crd["spec"]["conversion"]["webhook"]["clientConfig"]["caBundle"]
        return crd

    crd, client = sibling("routes", "r"), {"url": "https://127.0.0.1:1/", "caBundle": "Cg=="}
    webhook = {"clientConfig": client, "conversionReviewVersions": ["v1"]}
    crd["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    async with cluster() as it:
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, crd)
        await it.until(lambda: "NoConflicts" in str(it.all(CUSTOM_RESOURCE_DEFINITIONS)), "named")
        assert "InvalidCABundle" in str(it.all(CUSTOM_RESOURCE_DEFINITIONS))
        key = ("", "routes.example.com")
        await it.registry.update(CUSTOM_RESOURCE_DEFINITIONS, key, remove_bundle, WriteOptions())
        await it.until(it.caches.catalogue.custom_kinds, "established")


async def test_a_definition_shows_that_its_objects_are_deleted() -> None:
    """With another finalizer, it showed no deletion, or one that was forever in progress."""
    crd = sibling("routes", "r")
    crd["metadata"]["finalizers"] = ["example.com/a"]
    async with cluster() as it:
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, crd)
        await it.registry.delete(
            CUSTOM_RESOURCE_DEFINITIONS, "", "routes.example.com", DeleteOptions()
        )
        await it.until(lambda: "Completed" in str(it.all(CUSTOM_RESOURCE_DEFINITIONS)), "cleaned")
        (crd,) = it.all(CUSTOM_RESOURCE_DEFINITIONS)
    assert crd["metadata"]["finalizers"] == ["example.com/a"]


async def test_a_definition_with_an_old_error_stays_writable(api: OwnApi) -> None:
    """Earlier releases accepted an embedded resource without properties."""
    embedded_resource = {"type": "object", "x-kubernetes-embedded-resource": True}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"a": embedded_resource}}}
    crd = definition("example.com", schema=schema)
    await api.registry.create(CUSTOM_RESOURCE_DEFINITIONS, crd, WriteOptions(is_validated=True))
    await set_versions(api, {"schema": schema, "deprecated": True})


async def test_a_field_selector_sees_a_new_default(api: OwnApi) -> None:
    """Lists and watches omitted older objects, although they showed the selected value."""
    await establish(api, definition("example.com"))
    await api.send(Request("POST", ROUTES, ROUTE))
    schema = {"type": "object", "properties": {"port": {"type": "integer", "default": 80}}}
    fields = [{"jsonPath": ".port"}]
    await set_versions(api, {"schema": {"openAPIV3Schema": schema}, "selectableFields": fields})
    (route,) = (await api.send(Request("GET", f"{ROUTES}?fieldSelector=port=80"))).item["items"]
    assert route["port"] == 80


async def test_reads_drop_malformed_metadata_of_a_newly_embedded_resource(api: OwnApi) -> None:
    """One such object made each list fail with 500, and could not be deleted."""
    template = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    properties = {"template": template, "port": {"type": "integer", "default": 80}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    await establish(api, definition("example.com", schema=schema))
    metadata = {"name": "b", "labels": {"version": 1}}
    await api.send(Request("POST", ROUTES, ROUTE | {"template": {"metadata": metadata}}))
    template["x-kubernetes-embedded-resource"] = True
    await set_versions(api, {"schema": schema})
    (route,) = (await api.send(Request("GET", ROUTES))).item["items"]
    assert route["template"] == {"metadata": {"name": "b"}}
    assert (await api.send(Request("DELETE", f"{ROUTES}/a"))).status == 200


async def test_dependents_are_collected_after_their_owners_definition_is_gone() -> None:
    """Those that the garbage collector had not reached by then stayed forever."""
    async with cluster() as it:
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, sibling("routes", "r"))
        await it.until(it.caches.catalogue.custom_kinds, "established")
        (kind,) = it.caches.catalogue.custom_kinds()
        route = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": "a"}}
        owners = [new_controller_reference(await it.registry.create(kind, route, WriteOptions()))]
        for number in range(200):
            await it.create(
                CONFIG_MAPS, {"metadata": {"name": f"owned-{number}", "ownerReferences": owners}}
            )
        await it.registry.delete(
            CUSTOM_RESOURCE_DEFINITIONS, "", "routes.example.com", DeleteOptions()
        )
        await it.until(lambda: "owned-" not in str(it.all(CONFIG_MAPS)), "all are collected")


@pytest.mark.parametrize("policy", ["Background", "Foreground"])
async def test_dependents_are_collected_if_their_owner_is_known_to_be_gone(
    monkeypatch: pytest.MonkeyPatch, policy: str
) -> None:
    """Those that were older than the CRD stayed, and a version that is not served was ignored."""
    monkeypatch.setattr(garbage_collector, "_NEW_KINDS_POLL_S", 0.01)
    async with cluster() as it:

        async def create_dependent(name: str, owner: Json) -> None:
            await it.create(CONFIG_MAPS, {"metadata": {"name": name, "ownerReferences": [owner]}})

        def names() -> set[str]:
            return {found["metadata"]["name"] for found in it.all(CONFIG_MAPS)}

        missing = {"apiVersion": "example.com/v1", "kind": "Routes", "name": "a", "uid": "gone"}
        await create_dependent("unknown", {**missing, "apiVersion": "example.com/v2"})
        await create_dependent("early", missing)
        await it.create(CUSTOM_RESOURCE_DEFINITIONS, sibling("routes", "r"))
        await it.until(it.caches.catalogue.custom_kinds, "established")
        await it.until(lambda: "early" not in names(), "the early dependent is collected")
        (kind,) = it.caches.catalogue.custom_kinds()
        route = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": "a"}}
        owner = new_controller_reference(await it.registry.create(kind, route, WriteOptions()))
        await create_dependent("retired", {**owner, "apiVersion": "example.com/v1beta1"})
        await it.until(lambda: "retired" in names(), "the dependent is cached")
        await it.registry.delete(kind, "", "a", DeleteOptions(propagation_policy=policy))
        await it.until(lambda: "retired" not in names() and not it.all(kind), "both are deleted")
        assert "unknown" in names()


async def test_a_definition_finds_its_objects_without_a_scan(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Deleting a CRD read all objects of the cluster, several times."""
    async with cluster() as it:
        for plural in ("route", "routes", "routes0"):
            await it.create(CUSTOM_RESOURCE_DEFINITIONS, sibling(plural, f"short-{plural}"))
        await it.until(lambda: len(it.caches.catalogue.custom_kinds()) == 3, "established")
        graph = it.caches.owner_graph
        for cache in graph.caches:
            monkeypatch.setattr(cache, "entries", None)
        for name in ("b", "a"):
            for kind in it.caches.catalogue.custom_kinds():
                route = {"apiVersion": kind.api_version, "kind": kind.kind}
                await it.registry.create(kind, route | {"metadata": {"name": name}}, WriteOptions())
            await graph.wait_for_revision(Revision(await it.registry.current_store_revision()))
            keys = [entry.row.key for entry in graph.objects_of_resource("example.com", "routes")]
        assert keys == [b"/decube/kubernetes/example.com/routes/" + name for name in (b"a", b"b")]
