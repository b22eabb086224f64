"""Jobs outlast an outage of the TTL whenever it begins, and end before the lease."""

from __future__ import annotations

import pytest

from decube.jobs.executor.session import LeaseTiming
from decube.jobs.protocol import Session
from decube.jobs.runs.dispatch.sessions import ExecutorSessions
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.objects.codec import UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore


@pytest.mark.parametrize("ttl_s", [5, 30, 120, 3600])
async def test_the_deadlines_lie_between_the_ttl_and_the_lease(ttl_s: int) -> None:
    """Jobs were stopped after 9 to 15 seconds with a TTL of 30."""
    store = await EmbeddedStore.open(EmbeddedOptions())
    lease_s = ExecutorSessions(
        store, UnreadableRows(), clock=SystemClock(), ids=RandomIds(), ttl_s=ttl_s
    ).lease_s
    await store.close()
    timing = LeaseTiming.of(Session("id", lease_s, ttl_seconds=ttl_s))
    assert timing.heartbeat_s + ttl_s + timing.retry_s < timing.stop_s < timing.kill_s < lease_s
    assert lease_s <= ttl_s + 20
