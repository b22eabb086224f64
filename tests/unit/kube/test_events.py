"""The event recorder batches events and aggregates repetitions."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from structlog.testing import capture_logs
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.events import EventRecorder, InvolvedObject, PendingEvent
from decube.kube.kinds import EVENTS, NAMESPACES
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.event_sink import RegistryEventSink
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import decode_stored_object
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import Event
    from decube.kube.metadata import ObjectKey


async def test_a_repeated_event_is_counted_and_written_later() -> None:
    async with embedded() as store:
        clock = ManualClock()
        registry, watch_cache = Registry(store, clock, SequentialIds()), WatchCache(store, EVENTS)
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        recorder = EventRecorder(RegistryEventSink(registry, clock, "tester"), clock)
        tasks = [asyncio.create_task(recorder.run()), asyncio.create_task(watch_cache.cache.run())]
        await watch_cache.cache.wait_until_loaded()
        lost = PendingEvent(
            InvolvedObject("v1", "Pod", "gone", "a", "1"), "Lost", "its namespace is gone"
        )
        again = PendingEvent(
            InvolvedObject("v1", "Pod", "default", "a", "1"), "Again", "it happened"
        )
        for record in (lost, again, again, again):
            recorder.record(record)
        await wait_until_asleep(clock)
        seen = watch_cache.cache.revision
        assert not len(watch_cache.cache)
        await clock.advance(1)
        async with asyncio.timeout(WAIT_S_MAX):
            async for changes in watch_cache.cache.watch(seen):
                entry = changes[-1].after
                assert entry is not None
                if (event := decode_stored_object(EVENTS, entry.row.value, 0))["count"] == 3:
                    break
        assert (event["reason"], event["message"], len(watch_cache.cache)) == (
            "Again",
            "it happened",
            1,
        )
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_an_event_that_is_rejected_is_logged_and_spares_its_batch() -> None:
    async with embedded() as store:
        clock = ManualClock()
        registry = Registry(store, clock, SequentialIds())
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        recorder = EventRecorder(RegistryEventSink(registry, clock, "tester"), clock)
        for uid in ("1", "2" * 2**21):
            recorder.record(
                PendingEvent(InvolvedObject("v1", "Pod", "default", "a", uid), "A", "a")
            )
        with capture_logs() as logs:
            running = asyncio.create_task(recorder.run())
            await wait_until_asleep(clock)
            await clock.advance(1)
            # The recorder sleeps again only after it has written the batch.
            recorder.record(PendingEvent(InvolvedObject("v1", "Pod", "default", "b", ""), "B", "b"))
            await wait_until_asleep(clock)
            await cancel_and_wait(running)
        (line,) = logs
        assert (line["log_level"], line["count"]) == ("warning", 1)
        assert "at most 1572864 are allowed" in line["error"]
        stored = await store.range(RangeRequest(range=KeyRange.prefix(EVENTS.key("default", ""))))
        assert stored.count == 1


class MemorySink:
    """Keeps Events in a dictionary, and reports each write."""

    batch_size_max = 1
    aggregation_s = 60.0

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}
        self.writes: asyncio.Queue[dict[str, int]] = asyncio.Queue()
        self._created = 0

    async def create(self, events: Sequence[Event]) -> list[str]:
        (event,) = events
        self._created += 1
        name = f"event-{self._created}"
        self.counts[name] = event["count"]
        self.writes.put_nowait(dict(self.counts))
        return [name]

    async def update_count(self, key: ObjectKey, count: int, last_timestamp: str) -> bool:
        assert last_timestamp
        if key[1] not in self.counts:
            return False
        self.counts[key[1]] = count
        self.writes.put_nowait(dict(self.counts))
        return True


async def test_repetitions_are_counted_until_the_event_is_deleted_or_old() -> None:
    sink, clock = MemorySink(), ManualClock()
    recorder = EventRecorder(sink, clock)

    async def record() -> dict[str, int]:
        recorder.record(PendingEvent(InvolvedObject("v1", "Node", "", "a", "1"), "Again", "again"))
        return await sink.writes.get()

    async with asyncio.timeout(WAIT_S_MAX), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(recorder.run())
        assert [await record() for _ in range(3)] == [{"event-1": count} for count in (1, 2, 3)]
        sink.counts.clear()
        assert await record() == {"event-2": 1}
        await clock.advance(sink.aggregation_s + 1)
        assert await record() == {"event-2": 1, "event-3": 1}
        running.cancel()
