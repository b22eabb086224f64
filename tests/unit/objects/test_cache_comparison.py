"""Waiting for a cache on an etcd that does not report the progress of watches on request."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.kit.tasks import cancel_and_wait
from decube.objects.cache import Cache
from decube.store.types import Delete, KeyRange, Put, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store, Watch
    from decube.store.types import Revision, StoreStatus, TxnResult, WatchBatch, WatchRequest


class OldEtcd(DelegatingStore):
    """A store and its only watch, which has no progress, and events only after `arrive` is set."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.arrive = asyncio.Event()
        self.reports_progress = False
        self.comparisons = 0
        self.progress_requests = asyncio.Semaphore(0)

    async def write(self, *operations: Put | Delete) -> Revision:
        return (await self._store.txn(Txn(success=operations))).revision

    async def txn(self, request: Txn) -> TxnResult:
        self.comparisons += 1
        return await self._store.txn(request)

    async def status(self) -> StoreStatus:
        return replace(await self._store.status(), reports_progress=self.reports_progress)

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        async with self._store.watch(replace(request, progress=False)) as self._batches:
            yield self

    def request_progress(self) -> None:
        self.progress_requests.release()

    def __aiter__(self) -> OldEtcd:
        return self

    async def __anext__(self) -> WatchBatch:
        await self.arrive.wait()
        return await anext(self._batches)


@asynccontextmanager
async def cache_on_old_etcd() -> AsyncIterator[tuple[OldEtcd, Cache[bytes]]]:
    async with embedded() as opened, asyncio.timeout(WAIT_S_MAX):
        store = OldEtcd(opened)
        await store.write(Put(b"/pods/a", b"old"))
        cache = Cache(store, KeyRange.prefix(b"/pods/"), view=lambda row: row.value)
        running = asyncio.create_task(cache.run())
        await cache.wait_until_loaded()
        yield store, cache
        await cancel_and_wait(running)


async def test_one_comparison_ends_all_waits_for_an_unchanged_cache() -> None:
    """On etcd 3.5.1, controllers waited ten minutes for the progress of their caches."""
    async with cache_on_old_etcd() as (store, cache):
        revision = await store.write(Put(b"/other", b""))
        await asyncio.gather(*(cache.wait_until(revision) for _ in range(5)))
        await cache.wait_until(revision)
        assert store.comparisons == 1


@pytest.mark.parametrize(
    "change", [Put(b"/pods/a", b"new"), Put(b"/pods/b", b""), Delete(KeyRange(b"/pods/a"))]
)
async def test_a_stale_cache_waits_for_its_events(change: Put | Delete) -> None:
    async with cache_on_old_etcd() as (store, cache):
        changed = await store.write(change)
        waiting = asyncio.create_task(cache.wait_until(await store.write(Put(b"/other", b""))))
        for _ in range(3):
            await store.progress_requests.acquire()
        assert not waiting.done()
        store.arrive.set()
        await waiting
        assert cache.revision == changed


async def test_a_store_that_reports_progress_is_not_compared() -> None:
    async with cache_on_old_etcd() as (store, cache):
        store.reports_progress = True
        waiting = asyncio.create_task(cache.wait_until(await store.write(Put(b"/other", b""))))
        for _ in range(3):
            await store.progress_requests.acquire()
        assert not store.comparisons
        await cancel_and_wait(waiting)
