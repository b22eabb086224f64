"""The attempts to start a pod's sandbox become rarer, until one lasts."""

from __future__ import annotations

import math

from decube.agent.pods.sandbox_backoff import SandboxBackoff
from decube.kit.clock import ManualClock


async def test_delays_double_up_to_a_limit_and_end_after_a_stable_minute() -> None:
    clock = ManualClock()
    backoff, delays_s = SandboxBackoff(clock), []
    for _ in range(7):
        assert not backoff.remaining_s
        backoff.record_attempt()
        delays_s.append(backoff.remaining_s)
        await clock.advance(math.ceil(backoff.remaining_s))
    for delay_s, expected_s in zip(delays_s, (1, 2, 4, 8, 16, 30, 30), strict=True):
        assert 0.9 * expected_s <= delay_s <= expected_s
    await clock.advance(60)
    backoff.record_attempt()
    assert 0 < backoff.remaining_s <= 1
