"""The number of objects by resource."""

from __future__ import annotations

import asyncio

from prometheus_client import CollectorRegistry
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.daemon.maintenance.tasks.object_counts import COUNT_INTERVAL_S, ObjectCounts
from decube.kit.clock import ManualClock
from decube.store.types import KeyRange, Put, Txn


async def test_objects_are_counted_by_resource_in_intervals() -> None:
    metrics, clock = CollectorRegistry(), ManualClock()

    def entries(resource: str) -> float | None:
        labels = {"resource": resource}
        return metrics.get_sample_value("decube_catalog_entries_total", labels)

    async with embedded() as store:
        resources = {"pods": KeyRange.prefix(b"/p/"), "leases": KeyRange.prefix(b"/l/")}
        counts = ObjectCounts(store, resources, clock=clock, metrics=metrics)
        task = asyncio.create_task(counts.run())
        await wait_until_asleep(clock)
        assert (entries("pods"), entries("leases")) == (0, 0)
        await store.txn(Txn(success=(Put(b"/p/a", b""), Put(b"/p/b", b""), Put(b"/l/a", b""))))
        await clock.advance(COUNT_INTERVAL_S)
        await wait_until_asleep(clock)
        assert (entries("pods"), entries("leases")) == (2, 1)
        await store.close()
        await clock.advance(COUNT_INTERVAL_S)
        await asyncio.wait_for(task, WAIT_S_MAX)
        assert entries("pods") == 2, "a failed count must keep the last value"
