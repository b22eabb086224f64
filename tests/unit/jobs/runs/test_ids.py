"""Ids of runs sort by time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from decube.jobs.runs.ids import RunIdGenerator, created_at
from decube.kit.clock import ManualClock

NOW = datetime(2026, 1, 1, tzinfo=UTC)


class SetClock(ManualClock):
    """A clock that somebody sets."""

    moment = NOW

    def now(self) -> datetime:
        return self.moment


def test_ids_keep_their_order_when_the_clock_is_corrected_a_little() -> None:
    clock = SetClock()
    ids = RunIdGenerator(clock)
    first = ids.new()
    clock.moment = NOW - timedelta(seconds=2)
    assert ids.new() > first


def test_ids_follow_a_clock_that_was_wrong() -> None:
    """After a jump to the future and back, all ids were in the future until a restart."""
    clock = SetClock()
    ids = RunIdGenerator(clock)
    clock.moment = NOW + timedelta(days=365)
    ids.new()
    clock.moment = NOW
    assert created_at(ids.new()) == NOW
