"""The pods of a node are found without reading all others."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.registry.cache.delegator import CacheDelegator
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager
from decube.parts.orchestrator.registry.storage.listing import (
    CHUNK_BYTES,
    ListIterator,
    ListParameters,
)
from decube.parts.orchestrator.registry.storage.node_leases import NodeLeaseStore
from decube.parts.orchestrator.registry.storage.rows import encode_for_storage
from decube.parts.orchestrator.registry.storage.selection import parse_selection_predicate
from decube.store.types import Put, Txn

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
