"""Compaction removes no history that is younger than the retention, unless space runs out."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until_asleep

from decube.daemon.maintenance.tasks.history_compaction import (
    EARLY_RETENTION_S,
    EarlyCompaction,
    HistoryCompaction,
    RevisionWindow,
)
from decube.kit.clock import ManualClock
from decube.kit.errors import Compacted, Unavailable
from decube.store.types import KeyRange, Put, RangeRequest, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.embedded import EmbeddedStore
    from decube.store.types import StoreStatus

RETENTION_S = 100.0
INTERVAL_S = 10.0


class Scene:
    """An embedded store, its compaction and their clock."""

    def __init__(self, store: EmbeddedStore) -> None:
        self.store = store
        self.clock = ManualClock()
        self.metrics = CollectorRegistry()

    async def advance(self, duration_s: float) -> None:
        """Advance the clock by one interval at a time, so that each run ends before the next."""
        for _ in range(round(duration_s / INTERVAL_S)):
            await wait_until_asleep(self.clock)
            await self.clock.advance(INTERVAL_S)
        await wait_until_asleep(self.clock)

    async def put(self, value: bytes = b"v") -> Revision:
        put = Put(b"k", value)
        return (await self.store.txn(Txn(success=(put,)))).revision

    async def is_readable(self, revision: Revision) -> bool:
        try:
            await self.store.range(RangeRequest(range=KeyRange(b"k"), revision=revision))
        except Compacted:
            return False
        return True

    def count(self, result: str) -> float | None:
        return self.metrics.get_sample_value("decube_compactions_total", {"result": result})


@asynccontextmanager
async def compacting(store: EmbeddedStore, *, quota_bytes: int = 0) -> AsyncIterator[Scene]:
    scene = Scene(store)
    compaction = HistoryCompaction(store, RETENTION_S, clock=scene.clock, metrics=scene.metrics)
    if quota_bytes:
        compaction = EarlyCompaction(store, quota_bytes, clock=scene.clock, metrics=scene.metrics)
    task = asyncio.create_task(compaction.run())
    try:
        await wait_until_asleep(scene.clock)
        yield scene
    finally:
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled(), task.exception()


async def test_history_is_compacted_when_it_is_older_than_the_retention() -> None:
    async with embedded() as store, compacting(store) as scene:
        first = await scene.put()
        await scene.advance(50)
        second = await scene.put()
        await scene.advance(50)
        assert await scene.is_readable(first)
        # The run at 10 s saw `first`, and is now older than the retention.
        await scene.advance(INTERVAL_S)
        assert await scene.is_readable(first), "the compact revision itself must stay readable"
        await scene.put()
        await scene.advance(RETENTION_S)
        assert not await scene.is_readable(first)
        assert await scene.is_readable(second)
        assert scene.count("done") == 2


async def test_a_store_without_writes_is_not_compacted_again() -> None:
    async with embedded() as store, compacting(store) as scene:
        await scene.put()
        await scene.advance(5 * RETENTION_S)
        assert scene.count("done") == 1


async def test_after_a_restart_nothing_is_compacted_for_a_whole_retention() -> None:
    async with embedded() as store:
        async with compacting(store) as scene:
            first = await scene.put()
            await scene.advance(90)
            second = await scene.put()
        async with compacting(store) as scene:
            await scene.advance(90)
            assert await scene.is_readable(first)
            await scene.advance(10)
            assert not await scene.is_readable(first)
            assert await scene.is_readable(second)


async def test_a_compaction_by_another_client_is_not_a_failure() -> None:
    async with embedded() as store, compacting(store) as scene:
        await scene.put()
        await scene.advance(20)
        await store.compact(await scene.put())
        await scene.advance(2 * RETENTION_S)
        await scene.put()
        last = await scene.put()
        await scene.advance(3 * RETENTION_S)
        assert not await scene.is_readable(Revision(last - 1))
        assert scene.count("failed") == 0


class UnsteadyStore:
    """A store that can be unreachable."""

    def __init__(self, store: EmbeddedStore) -> None:
        self.store = store
        self.is_reachable = True

    async def status(self) -> StoreStatus:
        if not self.is_reachable:
            raise Unavailable("the store does not answer")
        return await self.store.status()

    def __getattr__(self, name: str) -> object:
        return getattr(self.store, name)


async def test_a_failure_is_counted_logged_once_and_tried_again() -> None:
    async with embedded() as store:
        unsteady = UnsteadyStore(store)
        async with compacting(unsteady) as scene:  # type: ignore[arg-type] - by attributes
            first = await scene.put()
            await scene.advance(INTERVAL_S)
            second = await scene.put()
            unsteady.is_reachable = False
            with capture_logs() as logged:
                await scene.advance(50)
            assert scene.count("failed") == 5
            assert [event["log_level"] for event in logged] == ["warning"]
            unsteady.is_reachable = True
            await scene.advance(RETENTION_S)
            assert await scene.is_readable(first)
            await scene.advance(RETENTION_S)
            assert not await scene.is_readable(first)
            assert await scene.is_readable(second)


@pytest.mark.parametrize(
    ("second", "revision", "kept"), [(-1, None, 3), (0, 5, 3), (7, 8, 2), (12, 8, 1), (99, 8, 1)]
)
def test_a_window_returns_the_latest_revision_at_a_time(
    second: float, revision: int | None, kept: int
) -> None:
    window = RevisionWindow()
    for sample in ((0, 5), (6, 8), (12, 8)):
        window.add(sample[0], Revision(sample[1]))
    assert window.take_until(second) == revision
    assert len(window) == kept


async def test_only_a_nearly_full_store_loses_history_early_and_keeps_five_minutes() -> None:
    async with embedded() as store, compacting(store, quota_bytes=100_000) as scene:
        old = await scene.put(bytes(80_000))
        await scene.put()
        await scene.advance(3 * EARLY_RETENTION_S)
        assert await scene.is_readable(old)
        recent = await scene.put(bytes(11_000))
        await scene.put()
        await scene.advance(60)
        assert not await scene.is_readable(old)
        assert await scene.is_readable(recent)


async def test_a_store_that_is_nearly_full_at_the_start_is_compacted_at_once() -> None:
    async with embedded() as store:
        old = await Scene(store).put(bytes(95_000))
        await Scene(store).put()
        async with compacting(store, quota_bytes=100_000) as scene:
            assert not await scene.is_readable(old)
