"""Delays grow, stay within their limits, and repeat with the same seed."""

from __future__ import annotations

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import ManualClock
from decube.kit.errors import Internal


@given(
    initial_s=st.floats(0.001, 10),
    factor=st.floats(1, 10),
    jitter=st.floats(0, 1),
    seed=st.integers(0, 1000),
)
def test_every_delay_is_within_its_jitter_and_the_maximum(
    initial_s: float, factor: float, jitter: float, seed: int
) -> None:
    policy = BackoffPolicy(initial_s=initial_s, max_s=10, factor=factor, jitter=jitter)
    backoff = Backoff(policy, seed=seed)
    for failures in range(50):
        ceiling_s = min(initial_s * factor**failures, 10)
        delay_s = backoff.next_delay_s()
        assert ceiling_s * (1 - jitter) <= delay_s <= ceiling_s <= 10


def test_the_delay_after_countless_failures_is_the_maximum() -> None:
    assert BackoffPolicy(max_s=5).ceiling_s(100_000) == 5


def test_a_seed_determines_the_delays() -> None:
    def delays(seed: int) -> list[float]:
        backoff = Backoff(seed=seed)
        return [backoff.next_delay_s() for _ in range(10)]

    assert delays(1) == delays(1) != delays(2)


def test_a_reset_restores_the_initial_delay() -> None:
    backoff = Backoff(BackoffPolicy(initial_s=1, max_s=100, jitter=0))
    assert [backoff.next_delay_s() for _ in range(3)] == [1, 2, 4]
    assert backoff.failures == 3
    backoff.reset()
    assert backoff.failures == 0
    assert backoff.next_delay_s() == 1


async def test_a_pause_uses_the_given_clock() -> None:
    clock = ManualClock()
    backoff = Backoff(BackoffPolicy(initial_s=2, max_s=2, jitter=0), clock=clock)
    pause = asyncio.create_task(backoff.pause())
    await asyncio.sleep(0)
    await clock.advance(1.9)
    assert not pause.done()
    await clock.advance(0.1)
    await pause


@pytest.mark.parametrize(
    "shape", [{"initial_s": 0}, {"initial_s": 9, "max_s": 1}, {"factor": 0.5}, {"jitter": 2}]
)
def test_a_policy_without_delay_or_with_shrinking_delays_is_rejected(
    shape: dict[str, float],
) -> None:
    with pytest.raises(Internal):
        BackoffPolicy(**shape)
