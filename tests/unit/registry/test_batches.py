"""Replicas, gangs and batches of Events follow the rules of single writes, and lose nothing."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.registries import registry_on
from tests.support.store.backends import embedded

from decube.controllers.runtime.plan import CreateStep, send_api_writes
from decube.kit.clock import ManualClock
from decube.kit.errors import Exhausted, Internal, Unavailable
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, EVENTS, NAMESPACES, RESOURCE_QUOTAS, SERVICES
from decube.kube.metadata import with_annotations
from decube.registry.batches import (
    BATCH_SIZE_MAX,
    commit_in_batches,
    create_default_objects,
    create_replicas_from_template,
    write_each,
)
from decube.registry.conflicts import RETRY_S_MAX
from decube.registry.event_sink import RegistryEventSink
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import read_stored_object
from decube.store.election.election import Candidate, Election
from decube.store.election.fenced import FencedStore
from decube.store.embedded.options import EmbeddedOptions
from decube.store.embedded.store import EmbeddedStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.prepared import PreparedWrite
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, TxnResult

TEMPLATE = {"metadata": {"namespace": "a", "generateName": "copy-"}}


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        await create_namespaces(opened)
        yield opened


@pytest.fixture
async def registry(store: Store) -> AsyncIterator[Registry]:
    async with registry_on(store) as running:
        yield running


async def create_namespaces(store: Store) -> None:
    for name in ("a", "b"):
        await plain_registry(store).create(NAMESPACES, {"metadata": {"name": name}}, WriteOptions())


def plain_registry(store: Store) -> Registry:
    return Registry(store, ManualClock(), RandomIds())


def config_map(name: object, namespace: str = "a", text: str = "") -> Object:
    return {"metadata": {"namespace": namespace, "name": str(name)}, "data": {"text": text}}


def event(namespace: str) -> Object:
    return {"metadata": {"namespace": namespace}, "involvedObject": {"name": "pod"}}


async def creates(
    registry: Registry, items: Iterable[Object], kind: ResourceKind = CONFIG_MAPS
) -> list[PreparedWrite]:
    return [await registry.prepare_create(kind, item, WriteOptions()) for item in items]


async def gang(registry: Registry, store: Store, size: int = 3) -> list[PreparedWrite]:
    """Create ConfigMaps, and prepare an annotation of each as the scheduler prepares bindings."""
    await plain_registry(store).commit(
        await creates(plain_registry(store), map(config_map, range(size)))
    )
    options = WriteOptions(is_validated=True)
    return [
        await registry.prepare_update(CONFIG_MAPS, row, annotate, options)
        for row in await rows(store)
    ]


def annotate(item: Object) -> Object:
    return with_annotations(item, {"bound": "yes"})


async def rows(store: Store, kind: ResourceKind = CONFIG_MAPS) -> Sequence[KeyValue]:
    return (await store.range(RangeRequest(range=KeyRange.prefix(kind.key_prefix.encode())))).kvs


async def annotated_count(store: Store) -> int:
    return sum(b"bound" in row.value for row in await rows(store))


def reasons(outcomes: Iterable[object]) -> list[str]:
    """Return the reason or the kind of each error, and "" for each success."""
    return [
        getattr(outcome, "reason", type(outcome).__name__) if isinstance(outcome, Exception) else ""
        for outcome in outcomes
    ]


async def limit(registry: Registry, resource: str, hard: int, used: int = 0) -> None:
    spec = {"hard": {resource: str(hard)}}
    quota = {"metadata": {"name": "few", "namespace": "a"}, "spec": spec}
    status = {**spec, "used": {resource: str(used)}}
    await registry.create(
        RESOURCE_QUOTAS, quota | {"status": status}, WriteOptions(is_validated=True)
    )


async def used(registry: Registry, resource: str) -> int:
    return int((await registry.get(RESOURCE_QUOTAS, "a", "few"))["status"]["used"][resource])


async def test_a_gang_is_prepared_again_after_another_writer(
    registry: Registry, store: Store
) -> None:
    writes = await gang(registry, store)
    await registry.update(
        CONFIG_MAPS, ("a", "1"), lambda _: config_map(1, text="x"), WriteOptions()
    )
    committed = await registry.commit(writes)
    assert {row.mod_revision for row in await rows(store)} == {committed[0].revision}
    assert await annotated_count(store) == 3
    assert (await registry.get(CONFIG_MAPS, "a", "1"))["data"] == {"text": "x"}


async def test_overlapping_gangs_and_single_writers_lose_no_update(
    registry: Registry, store: Store
) -> None:
    await gang(registry, store)
    stale, options = await rows(store), WriteOptions(is_validated=True)

    def append(item: Object) -> Object:
        return {**item, "data": {"text": item["data"]["text"] + "x"}}

    async def write(*indexes: int) -> None:
        await registry.commit(
            [
                await registry.prepare_update(CONFIG_MAPS, stale[at], append, options)
                for at in indexes
            ]
        )

    groups = [(0, 1, 2), (2, 1, 0), (1, 2), (0,)] * 10
    await asyncio.gather(*(write(*group) for group in groups))
    for name in "012":
        assert (await registry.get(CONFIG_MAPS, "a", name))["data"]["text"] == "x" * 30


async def test_a_deleted_member_fails_its_whole_gang(registry: Registry, store: Store) -> None:
    writes = await gang(registry, store)
    await registry.delete(CONFIG_MAPS, "a", "1", DeleteOptions())
    with pytest.raises(StatusError, match='configmaps "1" not found'):
        await registry.commit(writes)
    assert await annotated_count(store) == 0


async def test_separate_writes_fail_alone_and_have_their_own_versions(
    registry: Registry, store: Store
) -> None:
    """They shared a version, so a watch that resumed after the first never got the second."""
    writes = await gang(registry, store)
    await registry.delete(CONFIG_MAPS, "a", "1", DeleteOptions())
    outcomes = await write_each(writes, lambda write: registry.commit([write]))
    assert reasons(outcomes) == ["", "NotFound", ""]
    assert len({row.mod_revision for row in await rows(store)}) == await annotated_count(store) == 2


async def test_an_error_of_the_store_hides_no_success_and_stops_later_batches() -> None:
    """The scheduler would take the nodes of the bound pods for free."""

    async def write(number: int) -> int:
        if number == 1:
            raise Unavailable("overloaded")
        return number

    outcomes = await write_each(range(BATCH_SIZE_MAX + 2), write)
    expected = ["", "Unavailable", *[""] * (BATCH_SIZE_MAX - 2), "Unavailable", "Unavailable"]
    assert reasons(outcomes) == expected


async def test_a_commit_is_for_one_namespace(registry: Registry) -> None:
    with pytest.raises(Internal, match="differ in kind, namespace"):
        await registry.commit(await creates(registry, [config_map(0), config_map(0, "b")]))


async def test_a_taken_name_costs_only_its_own_object(registry: Registry, store: Store) -> None:
    writes = await creates(registry, map(config_map, [*range(200), 199]))
    await registry.create(CONFIG_MAPS, config_map(3, text="first"), WriteOptions())
    found = reasons(await commit_in_batches(registry, writes))
    assert {at: reason for at, reason in enumerate(found) if reason} == dict.fromkeys(
        (3, 200), "AlreadyExists"
    )
    assert len(await rows(store)) == 200
    assert (await registry.get(CONFIG_MAPS, "a", "3"))["data"] == {"text": "first"}


async def test_two_servers_create_the_default_objects_together(store: Store) -> None:
    def create(namespace: str) -> asyncio.Task[None]:
        items = [config_map(name, namespace) for name in range(20)]
        return asyncio.create_task(
            create_default_objects(plain_registry(store), CONFIG_MAPS, items)
        )

    await asyncio.gather(create("a"), create("a"))
    assert len(await rows(store)) == 20
    with pytest.raises(StatusError, match='namespaces "missing" not found'):
        await create("missing")


async def test_events_share_a_transaction_or_say_why_not(registry: Registry, store: Store) -> None:
    """Those of a deleted namespace were dropped, and their names returned all the same."""
    sink = RegistryEventSink(registry, ManualClock(), "test")
    await sink.create([event("b")])
    await registry.delete(NAMESPACES, "", "b", DeleteOptions())
    outcomes = await sink.create([event("a"), event("b"), event("missing"), event("a")])
    assert reasons(outcomes) == ["", "Forbidden", "NotFound", ""]
    first, second = [await read_stored_object(store, EVENTS, "a", outcomes[at]) for at in (0, 3)]
    assert first.mod_revision == second.mod_revision


async def test_the_events_of_all_namespaces_share_a_lease(registry: Registry, store: Store) -> None:
    await RegistryEventSink(registry, ManualClock(), "test").create([event("a"), event("b")])
    first, second = await rows(store, EVENTS)
    assert first.lease == second.lease != 0


class StoreWithBusyNamespace(DelegatingStore):
    """Another client writes the namespace `b` before each transaction, which takes a while."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.clock = ManualClock()

    async def txn(self, request: Txn) -> TxnResult:
        busy = await read_stored_object(self, NAMESPACES, "", "b")
        await super().txn(Txn(success=(Put(busy.key, busy.value),)))
        await self.clock.advance(RETRY_S_MAX / 100)
        return await super().txn(request)


async def test_lasting_conflicts_are_errors_and_spare_other_namespaces(store: Store) -> None:
    """The next batch of Events waited for 30 s."""
    busy = StoreWithBusyNamespace(store)
    start_s = busy.clock.monotonic_s()
    sink = RegistryEventSink(Registry(busy, busy.clock, RandomIds()), busy.clock, "test")
    outcomes = await sink.create([event(namespace) for namespace in "abab"])
    assert reasons(outcomes) == ["", "ServiceUnavailable"] * 2
    assert len(await rows(store, EVENTS)) == 2
    assert busy.clock.monotonic_s() - start_s < RETRY_S_MAX / 10


@pytest.mark.parametrize(("usage", "reason"), [(10, ""), (12, "Forbidden")])
async def test_events_exceed_a_quota_only_a_little(
    registry: Registry, usage: int, reason: str
) -> None:
    await limit(registry, "decube.io/objects", 10, usage)
    assert not await registry.can_replicas_share_admission(EVENTS, "a")  # waits for the cache
    sink = RegistryEventSink(registry, ManualClock(), "test")
    assert reasons(await sink.create([event("a"), event("b")])) == [reason, ""]
    assert await used(registry, "decube.io/objects") == usage


async def test_a_quota_is_charged_with_the_sum_of_a_commit(
    registry: Registry, store: Store
) -> None:
    await limit(registry, "configmaps", 5)
    await registry.commit(await creates(registry, map(config_map, range(3))))
    assert await used(registry, "configmaps") == 3
    writes = await creates(registry, map(config_map, range(3, 6)))
    with pytest.raises(StatusError, match='"5" is forbidden: exceeded quota'):
        await registry.commit(writes)
    assert await used(registry, "configmaps") == len(await rows(store)) == 3
    assert Counter(reasons(await commit_in_batches(registry, writes))) == {"": 2, "Forbidden": 1}


async def test_the_first_quota_of_a_namespace_applies_at_once(registry: Registry) -> None:
    """Namespaces without a quota skip the check, which is only right if the cache is current."""
    other = {"metadata": {"name": "other", "namespace": "b"}, "spec": {"hard": {"pods": "1"}}}
    await registry.create(RESOURCE_QUOTAS, other, WriteOptions())
    assert not await registry.can_replicas_share_admission(CONFIG_MAPS, "b")  # waits for the cache
    writes = await creates(registry, [config_map(0)])
    assert not registry.quotas.may_limit(CONFIG_MAPS, writes[0].new)
    await limit(registry, "configmaps", 0)
    with pytest.raises(StatusError, match="exceeded quota"):
        await registry.commit(writes)


async def test_replicas_of_two_servers_stay_within_a_quota(
    registry: Registry, store: Store
) -> None:
    """Replicas ignored a quota that was created after their controller had looked for one."""
    await limit(registry, "configmaps", 7)
    async with registry_on(store) as other:
        first, second = await asyncio.gather(
            *(
                create_replicas_from_template(server, CONFIG_MAPS, TEMPLATE, WriteOptions(), 10)
                for server in (registry, other)
            )
        )
    assert Counter(reasons(first + second)) == {"": 7, "Forbidden": 13}
    assert await used(registry, "configmaps") == len(await rows(store)) == 7


async def test_a_batch_reserves_its_node_ports(registry: Registry, store: Store) -> None:
    def service(name: str, port: int) -> Object:
        spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}
        return {"metadata": {"namespace": "a", "name": name}, "spec": spec}

    items = [service("a", 30001), service("b", 30002), service("c", 30002), service("d", 30003)]
    writes = await creates(registry, items, SERVICES)
    await registry.create(SERVICES, service("rival", 30001), WriteOptions())
    assert reasons(await commit_in_batches(registry, writes)) == ["Invalid", "", "Invalid", ""]
    reserved = await store.range(
        RangeRequest(range=KeyRange.prefix(b"/decube/kubernetes/reserved/node"))
    )
    assert [row.value for row in reserved.kvs] == [b"a/rival", b"a/b", b"a/d"]


class StoreThatLosesItsNamespace(DelegatingStore):
    """The namespace `a` is deleted once there are 50 transactions."""

    count = 0

    async def txn(self, request: Txn) -> TxnResult:
        self.count += 1
        if self.count == 50:
            await plain_registry(self._store).delete(NAMESPACES, "", "a", DeleteOptions())
        return await super().txn(request)


async def test_no_replica_follows_the_deletion_of_its_namespace(store: Store) -> None:
    registry = plain_registry(StoreThatLosesItsNamespace(store))
    outcomes = await create_replicas_from_template(
        registry, CONFIG_MAPS, TEMPLATE, WriteOptions(), 1000
    )
    assert set(reasons(outcomes)) == {"", "Forbidden"}
    assert len(outcomes) == BATCH_SIZE_MAX
    stored, deletion = await rows(store), await read_stored_object(store, NAMESPACES, "", "a")
    assert len(stored) == reasons(outcomes).count("")
    assert max(row.mod_revision for row in stored) < deletion.mod_revision


async def test_a_former_leader_writes_no_batch(store: Store) -> None:
    lease = await store.lease_grant(600)
    claimed = await Election(store).claim(Candidate("a", "a:8080"), lease.id)
    assert claimed.leader is not None
    registry = plain_registry(FencedStore(store, claimed.leader.term))
    updates = await gang(registry, store, size=2)
    largest = await creates(registry, (config_map(name, "b") for name in range(BATCH_SIZE_MAX - 1)))
    assert len({outcome.revision for outcome in await commit_in_batches(registry, largest)}) == 1
    await store.lease_revoke(lease.id)
    before = await rows(store)
    outcomes = [
        *await commit_in_batches(registry, updates),
        *await create_replicas_from_template(registry, CONFIG_MAPS, TEMPLATE, WriteOptions(), 3),
        *await RegistryEventSink(registry, ManualClock(), "test").create([event("a")]),
    ]
    assert reasons(outcomes) == ["NotLeader"] * 6
    assert await rows(store) == before


async def test_a_full_store_rejects_batches_but_lets_deletions_finish() -> None:
    store = await EmbeddedStore.open(EmbeddedOptions(quota_bytes=2**20))
    try:
        await create_namespaces(store)
        registry, kept = plain_registry(store), config_map("kept", "b")
        kept["metadata"]["finalizers"] = ["example.com/keep"]
        await registry.create(CONFIG_MAPS, kept, WriteOptions())
        template = TEMPLATE | {"data": {"text": "x" * 50_000}}
        result = await send_api_writes(registry, [CreateStep(CONFIG_MAPS, template, copies=100)])
        assert isinstance(result.error, Exhausted)
        # The controller must wait for these, or it would create them again.
        *copies, _ = await rows(store)
        assert len(result.succeeded) == len(copies) > 0
        assert result.revisions == {"configmaps": max(row.mod_revision for row in copies)}
        with pytest.raises(Exhausted):
            await registry.commit(await creates(registry, [config_map(0, text="x" * 60_000)]))
        await registry.delete(CONFIG_MAPS, "b", "kept", DeleteOptions())
        release = await registry.prepare_update(
            CONFIG_MAPS,
            await read_stored_object(store, CONFIG_MAPS, "b", "kept"),
            lambda item: {**item, "metadata": {**item["metadata"], "finalizers": []}},
            WriteOptions(is_validated=True),
        )
        assert (await registry.commit([release]))[0].is_gone
    finally:
        await store.close()


async def test_the_size_limit_applies_to_trusted_writes(registry: Registry) -> None:
    options, large = WriteOptions(is_validated=True), config_map("large", text="x" * 2**21)
    writes = [
        await registry.prepare_create(CONFIG_MAPS, item, options) for item in (large, config_map(0))
    ]
    assert reasons(await commit_in_batches(registry, writes)) == ["RequestEntityTooLarge", ""]
