"""Selected objects, such as the pods of a node, are found without reading all others."""

from __future__ import annotations

import asyncio
import itertools
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kube.kinds import PODS, SECRETS
from decube.registry.cache import indexed_listing
from decube.registry.cache.delegator import CacheDelegator
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.storage.listing import (
    CHUNK_BYTES,
    ListIterator,
    ListParameters,
    read_list_page,
)
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.registry.storage.rows import encode_for_storage
from decube.registry.storage.selection import parse_selection_predicate
from decube.store.types import Delete, KeyRange, Put, RangeRequest, RangeResult, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

ROUNDS = 20


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def write(store: Store, namespace: str, name: str, node: str, text: str = "") -> int:
    spec = {"nodeName": node, "containers": [{"name": "a"}], "text": text}
    item = {"metadata": {"namespace": namespace, "name": name, "uid": name}, "spec": spec}
    put = Put(PODS.key(namespace, name), encode_for_storage(PODS, item))
    return (await store.txn(Txn(success=(put,)))).revision


def open_list_iterator(
    store: Store, watch_cache: WatchCache, query: ListParameters
) -> ListIterator:
    leases = NodeLeaseStore(store, SystemClock(), is_leader=lambda: True)
    delegator = CacheDelegator(
        leases, WatchCacheManager(leases), None, is_store_remote=lambda: False
    )
    return delegator.new_list_iterator(watch_cache, query, revision_min=None)


async def names(
    store: Store, watch_cache: WatchCache, query: ListParameters
) -> tuple[list[str], str]:
    listing = open_list_iterator(store, watch_cache, query)
    rows = await listing.next_chunk()
    assert listing.is_complete
    return [PODS.parse_key(row.key)[1] for row in rows], listing.token


async def test_a_list_has_all_earlier_writes(store: Store) -> None:
    """Each agent that started had the server read and decode the pods of all nodes."""
    of_node = parse_selection_predicate(PODS, "", "spec.nodeName=one")
    watch_cache = WatchCache(store, PODS)
    running = asyncio.create_task(watch_cache.run())
    expected = []
    for index in range(ROUNDS):
        await write(store, "a", f"other-{index}", "two")
        await write(store, "a", f"pod-{index:02}", "one")
        expected.append(f"pod-{index:02}")
        assert await names(store, watch_cache, ListParameters(selection=of_node)) == (expected, "")
    await write(store, "b", "elsewhere", "one")
    assert (await names(store, watch_cache, ListParameters(selection=of_node, namespace="a")))[
        0
    ] == expected
    running.cancel()


async def test_a_limited_list_continues(store: Store) -> None:
    of_node = parse_selection_predicate(PODS, "", "spec.nodeName=one")
    watch_cache = WatchCache(store, PODS)
    running = asyncio.create_task(watch_cache.run())
    for index in range(5):
        await write(store, "a", f"pod-{index}", "one")
    first, token = await names(store, watch_cache, ListParameters(selection=of_node, limit=3))
    await write(store, "a", "pod-9", "one")
    rest, end = await names(store, watch_cache, ListParameters(selection=of_node, token=token))
    assert (first, rest, end) == (["pod-0", "pod-1", "pod-2"], ["pod-3", "pod-4"], "")
    running.cancel()


async def test_large_pods_of_a_node_are_listed_in_chunks(store: Store) -> None:
    """The response had all of them in memory, up to 1.5 MiB for each."""
    watch_cache = WatchCache(store, PODS)
    running = asyncio.create_task(watch_cache.run())
    for index in range(5):
        await write(store, "a", f"pod-{index}", "one", text="x" * CHUNK_BYTES)
    of_node = parse_selection_predicate(PODS, "", "spec.nodeName=one")
    listing = open_list_iterator(store, watch_cache, ListParameters(selection=of_node))
    result = []
    while not listing.is_complete:
        (row,) = await listing.next_chunk()
        result.append(PODS.parse_key(row.key)[1])
    assert result == [f"pod-{index}" for index in range(5)]
    running.cancel()


async def write_varied_pods(store: Store, version: int) -> None:
    """Create, change or delete each pod, depending on the version."""
    for number in range(40):
        namespace, name, mix = "ab"[number % 2], f"pod-{number}", number * version
        labels = {"app": str(mix % 3), **({"tier": str(mix % 4)} if mix % 5 else {})}
        pod = {
            "metadata": {"namespace": namespace, "name": name, "uid": name, "labels": labels},
            "spec": {"containers": [{"name": "a"}], "nodeName": "one" if mix % 4 else ""},
            "status": {"phase": "Running" if mix % 7 > 2 else "Failed"},
        }
        put = Put(PODS.key(namespace, name), encode_for_storage(PODS, pod))
        await store.txn(Txn(success=(Delete(KeyRange(put.key)) if mix % 11 == 1 else put,)))


class CountingStore(DelegatingStore):
    rows_read = 0

    async def range(self, request: RangeRequest) -> RangeResult:
        result = await super().range(request)
        self.rows_read += len(result.kvs)
        return result


async def test_a_set_of_values_is_looked_up_among_many(store: Store) -> None:
    """A label with a value for each pod, such as a StatefulSet's pod name, made it a scan."""

    async def write_labeled(name: str) -> int:
        metadata = {"namespace": "a", "name": name, "uid": name, "labels": {"id": name}}
        pod = encode_for_storage(
            PODS, {"metadata": metadata, "spec": {"containers": [{"name": "a"}]}}
        )
        return (await store.txn(Txn(success=(Put(PODS.key("a", name), pod),)))).revision

    revisions = await asyncio.gather(*map(write_labeled, map(str, range(1100))))
    watch_cache, counting = WatchCache(store, PODS), CountingStore(store)
    running = asyncio.create_task(watch_cache.run())
    await watch_cache.cache.wait_until(max(revisions))
    query = ListParameters(selection=parse_selection_predicate(PODS, "id in (7,3,3,5,x),id!=5", ""))
    assert await names(counting, watch_cache, query) == (["3", "7"], "")
    assert counting.rows_read == 0
    running.cancel()


async def test_secrets_are_not_read_and_decrypted_for_each_list(store: Store) -> None:
    watch_cache, counting = WatchCache(store, SECRETS), CountingStore(store)
    running = asyncio.create_task(watch_cache.run())
    secret = encode_for_storage(SECRETS, {"metadata": {"namespace": "a", "name": "b", "uid": "c"}})
    written = await store.txn(Txn(success=(Put(SECRETS.key("a", "b"), secret),)))
    await watch_cache.cache.wait_until(written.revision)
    query = ListParameters(selection=parse_selection_predicate(SECRETS, "", ""))
    (row,) = await open_list_iterator(counting, watch_cache, query).next_chunk()
    assert (row.value, counting.rows_read) == (secret, 0)
    running.cancel()


async def test_a_selector_reads_no_objects_from_the_store(store: Store) -> None:
    watch_cache = WatchCache(store, PODS)
    running = asyncio.create_task(watch_cache.run())
    await write_varied_pods(store, 1)
    await watch_cache.cache.wait_until(await write(store, "a", "last", "one"))
    counting = CountingStore(store)
    query = ListParameters(selection=parse_selection_predicate(PODS, "app=0,tier=1", ""))
    assert await names(counting, watch_cache, query) == (["pod-21", "pod-33", "pod-9"], "")
    assert counting.rows_read == 0
    running.cancel()


@pytest.mark.parametrize(
    "limit", ["", "_INDEXED_PER_ITERATION", "_TESTED_VALUES_MAX", "_MATCHES_MAX"]
)
async def test_an_index_selects_what_a_scan_does(
    store: Store, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if limit:
        monkeypatch.setattr(indexed_listing, limit, 2)
    selectors = itertools.product(
        (
            "",
            "app=1",
            "tier=2,app=1",
            "app in (0,2),!tier",
            "app=1,app=2",
            "app=1,app=1",
            "tier!=1",
            "tier=",
        ),
        ("", "status.phase=Failed", "status.phase!=Failed", "status.phase=Failed,spec.nodeName="),
    )
    queries = [
        ListParameters(namespace=namespace, selection=parse_selection_predicate(PODS, *pair))
        for pair in selectors
        for namespace in ("", "a")
    ]
    watch_cache = WatchCache(store, PODS)
    running = asyncio.create_task(watch_cache.run())
    for version in (1, 2, 13):
        await write_varied_pods(store, version)
        queries.reverse()  # so that the first ones still have their index
        for query in queries:
            rows = await open_list_iterator(store, watch_cache, query).next_chunk()
            assert rows == (await read_list_page(store, PODS, query)).rows, query
    running.cancel()
