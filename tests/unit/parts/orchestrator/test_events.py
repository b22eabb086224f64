"""Events say what happened to an object, each once."""

from __future__ import annotations

import asyncio

from tests.support.stores import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.parts.orchestrator.events import EventRecord, EventRecorder, InvolvedObject
from decube.parts.orchestrator.model.kinds import EVENTS, kind_of
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.event_sink import RegistryEventSink
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry
from decube.parts.orchestrator.registry.storage.rows import decode


async def test_a_repeated_event_is_counted_and_written_later() -> None:
    async with embedded() as store:
        clock = ManualClock()
        resources, feed = Registry(store, clock, SequentialIds()), WatchCache(store, EVENTS)
        spaces = kind_of("v1", "Namespace")
        await resources.create(spaces, {"metadata": {"name": "default"}}, WriteOptions())
        recorder = EventRecorder(RegistryEventSink(resources, clock, "tester"), clock)
        tasks = [asyncio.create_task(recorder.run()), asyncio.create_task(feed.cache.run())]
        await feed.cache.wait_until_loaded()
        lost = EventRecord(
            InvolvedObject("v1", "Pod", "gone", "a", "1"), "Lost", "its namespace is gone"
        )
        again = EventRecord(
            InvolvedObject("v1", "Pod", "default", "a", "1"), "Again", "it happened"
        )
        for note in (lost, again, again, again):
            recorder.record(note)
        await wait_until_asleep(clock)
        seen = feed.cache.revision
        assert not len(feed.cache)
        await clock.advance(1)
        async with asyncio.timeout(WAIT_S_MAX):
            async for changes in feed.cache.watch(seen):
                entry = changes[-1].after
                assert entry is not None
                if (event := decode(EVENTS, entry.row.value, 0))["count"] == 3:
                    break
        assert (event["reason"], event["message"], len(feed.cache)) == ("Again", "it happened", 1)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
