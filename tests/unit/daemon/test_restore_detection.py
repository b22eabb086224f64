"""Which sequences of timelines show a restore that nobody has corrected."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from decube.daemon.recovery.detection import RestoreDetector
from decube.model.recovery import Timeline

ABSENT = Timeline()
FIRST, REFILLED = Timeline(1, created_at="2025-01-01"), Timeline(1, created_at="2025-01-02")
CORRECTED = replace(FIRST, rolled_back_at="2026-01-02", ancestors=((1, 5),))
BY_A_LATE_CLOCK = replace(FIRST, rolled_back_at="2026-01-01", ancestors=((1, 5), (1, 9)))


@pytest.mark.parametrize(
    ("timelines", "has_jumped", "is_restored"),
    [
        ([ABSENT, FIRST], False, False),
        ([FIRST, FIRST], False, False),
        ([FIRST, FIRST], True, True),
        ([FIRST, CORRECTED], True, False),
        ([CORRECTED, BY_A_LATE_CLOCK], True, False),
        ([CORRECTED, FIRST], False, True),
        ([FIRST, REFILLED], True, False),
        ([REFILLED, FIRST], False, True),
        ([FIRST, ABSENT, FIRST], False, True),
        ([FIRST, REFILLED, CORRECTED], False, False),
    ],
)
def test_the_last_timeline(
    timelines: list[Timeline], *, has_jumped: bool, is_restored: bool
) -> None:
    detector = RestoreDetector()
    for timeline in timelines[:-1]:
        detector.observe(timeline, 10, has_jumped=False)
    assert detector.needs_recovery(timelines[-1], has_jumped=has_jumped) == is_restored


@pytest.mark.parametrize(
    ("timelines", "is_emptied"),
    [
        ([ABSENT, ABSENT, FIRST, FIRST], False),
        ([FIRST, ABSENT], True),
        ([FIRST, ABSENT, REFILLED], True),
        ([CORRECTED, REFILLED], True),
        ([FIRST, CORRECTED], False),
        ([FIRST, REFILLED, FIRST], False),
        ([FIRST, ABSENT, CORRECTED], False),
    ],
)
def test_an_etcd_counts_as_emptied_until_it_is_restored(
    timelines: list[Timeline], *, is_emptied: bool
) -> None:
    detector = RestoreDetector()
    for timeline in timelines:
        detector.observe(timeline, 10, has_jumped=False)
    assert detector.is_emptied == is_emptied
