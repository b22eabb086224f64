"""Quotas for the stored objects of all kinds, and the write rate that follows from them."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.orchestrator.control_plane import new_control_plane

from decube.kit.clock import ManualClock
from decube.kube.errors import StatusError
from decube.kube.kinds import EVENTS
from decube.kube.resource_lists import OBJECT_BYTES, OBJECT_COUNT
from decube.registry.event_sink import RegistryEventSink
from decube.registry.quotas.stored_objects import WriteRateLimiter

MIB = 2**20


async def test_a_namespace_writes_its_quota_every_ten_minutes_and_twice_that_at_once() -> None:
    clock = ManualClock()
    rates = WriteRateLimiter(clock)
    rates.record("busy", 127 * MIB, 64 * MIB)
    rates.check("busy")
    rates.record("busy", 33 * MIB, 64 * MIB)
    with pytest.raises(StatusError, match="try again in 301 s"):
        rates.check("busy")
    rates.check("other")
    await clock.advance(301)
    rates.check("busy")
    rates.record("busy", 10_000 * MIB, 64 * MIB)
    with pytest.raises(StatusError, match="try again in 600 s"):
        rates.check("busy")


async def test_concurrent_writes_and_the_events_of_controllers_stay_within_the_quota() -> None:
    """The Events of controllers are written without admission."""
    async with new_control_plane() as plane:
        metadata = {"name": "all", "namespace": "default"}
        hard = {OBJECT_COUNT: "20", OBJECT_BYTES: "1Mi"}
        await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}})

        def used() -> int:
            statuses = (quota["status"] for quota in plane.all("ResourceQuota"))
            return sum(int(status.get("used", {}).get(OBJECT_COUNT, 0)) for status in statuses)

        await plane.until(lambda: used() == 2, "the ServiceAccount and the CA bundle are counted")
        leases = (
            {"kind": "Lease", "metadata": {**metadata, "name": f"lease-{n}"}} for n in range(30)
        )
        results = await asyncio.gather(*map(plane.create, leases), return_exceptions=True)
        assert sum(isinstance(result, StatusError) for result in results) == 12
        sink = RegistryEventSink(plane.registry, plane.clock, "test")

        async def record_events(count: int) -> None:
            about = {"name": "any", "namespace": "default"}
            await sink.create(
                [{"metadata": {"namespace": "default"}, "involvedObject": about}] * count
            )

        await record_events(3)
        await plane.until(lambda: used() == 23, "the Events are counted")
        await record_events(1)
        await plane.caches.for_kind(EVENTS).cache.wait_until(
            await plane.registry.current_store_revision()
        )
        assert len(plane.all("Event")) == 3
