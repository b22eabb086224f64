"""A snapshot of a watch cache returns what the store returns at that revision."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import CONFIG_MAPS
from decube.objects.cache_history import EVENTS_MAX
from decube.registry.cache.snapshot import WatchCacheSnapshot
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store
    from decube.store.types import Operation


def key(name: str) -> bytes:
    return CONFIG_MAPS.key("default", name)


def put(name: str) -> Put:
    metadata = {"namespace": "default", "name": name, "uid": name}
    return Put(key(name), encode_for_storage(CONFIG_MAPS, {"metadata": metadata}))


def delete(name: str) -> Delete:
    return Delete(KeyRange(key(name)))


ALL = RangeRequest(range=KeyRange.prefix(key("")))


class Cached:
    """A store and its cache of ConfigMaps."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.cache = WatchCache(store, CONFIG_MAPS).cache

    async def write(self, *operations: Operation) -> WatchCacheSnapshot:
        revision = (await self.store.txn(Txn(success=operations))).revision
        await self.cache.wait_until(revision)
        return WatchCacheSnapshot(self.cache, revision)


@pytest.fixture
async def cached() -> AsyncIterator[Cached]:
    async with embedded() as store:
        made = Cached(store)
        running = asyncio.create_task(made.cache.run())
        await made.cache.wait_until_loaded()
        yield made
        await cancel_and_wait(running)


async def test_later_changes_are_undone(cached: Cached) -> None:
    steps: list[tuple[Operation, ...]] = [
        (put("d"), put("b"), put("f")),
        (put("a"), delete("d")),
        (put("b"), put("d"), put("g")),
        (delete("d"), delete("a"), put("b")),
        (put("c"), delete("f")),
        (delete("b"), delete("c"), delete("g")),
    ]
    ranges = [ALL.range, KeyRange(key("b") + b"\0", key("g")), KeyRange(key("d"))]
    snapshots = []
    for step in steps:
        snapshots.append(await cached.write(*step))
        for snapshot in snapshots:
            for keys in ranges:
                for limit in (0, 1, 2):
                    request = RangeRequest(range=keys, limit=limit, revision=snapshot.revision)
                    stored, found = await cached.store.range(request), snapshot.range(request)
                    assert found is not None
                    assert found.kvs == stored.kvs
                    assert (found.count, found.more) == (stored.count, stored.more)


async def test_a_page_ends_at_its_size(cached: Cached) -> None:
    snapshot = await cached.write(put("a"), put("b"))
    page = snapshot.range(RangeRequest(range=ALL.range, bytes_max=1))
    assert page is not None
    assert ([row.key for row in page.kvs], page.more) == ([key("a")], True)


async def test_a_row_that_was_unreadable_then_is_left_to_the_store(cached: Cached) -> None:
    await cached.write(put("a"), put("b"))
    damaged = await cached.write(Put(key("a"), b"garbage"))
    assert damaged.range(ALL) is None
    assert damaged.range(RangeRequest(range=KeyRange(key("a")))) is None
    assert damaged.range(RangeRequest(range=KeyRange(key("b")))) is not None
    repaired = await cached.write(put("a"))
    assert damaged.range(ALL) is None
    assert repaired.range(ALL) is not None


async def test_a_snapshot_ends_with_the_history(cached: Cached) -> None:
    snapshot = await cached.write(put("a"))
    puts = [put(f"map-{number}") for number in range(100)]
    for _ in range(EVENTS_MAX // len(puts)):
        await cached.write(*puts)
    assert snapshot.range(ALL) is not None
    await cached.write(put("a"))
    assert snapshot.range(ALL) is None
