"""The schedules of CronJobs have the syntax and the times of robfig/cron."""

from __future__ import annotations

import re
from datetime import datetime, timedelta

import pytest

from decube.registry.strategies.batch.schedules import CronJobSchedule, parse_schedule


def times(expression: str, start: str, days: int, zone: str = "") -> list[str]:
    """Return the times of some days in UTC, and check that each is found backwards too."""
    schedule, previous = CronJobSchedule(expression, zone), datetime.fromisoformat(f"{start}Z")
    end, found = previous + timedelta(days), []
    while (due := schedule.next_schedule_time(previous, previous)) and due < end:
        assert schedule.most_recent_schedule_time(previous, due) == due
        assert schedule.most_recent_schedule_time(previous, due - timedelta(seconds=1)) is None
        found.append(f"{due:%d %H:%M}")
        previous = due
    return found


@pytest.mark.parametrize(
    ("expression", "count"),
    [
        ("0 0 */2 * 1", 18),
        ("0 0 */1 * 1", 4),
        ("0 0 1,* * MON", 4),
        ("0 0 1-31 * 1", 31),
        ("0 0 ? jan sun/3,", 14),
        ("0 0 30 2 *", 0),
        ("@weekly", 5),
        ("@every 239h59m60.5s", 3),
    ],
)
def test_either_restricted_day_field_may_match(expression: str, count: int) -> None:
    """`*/2` counted as a star, as in Debian's cron, so that both fields had to match."""
    assert len(times(expression, "2026-12-31T23:59", 31)) == count


def test_a_skipped_time_is_never_due_and_a_repeated_one_twice() -> None:
    zone = "Europe/Berlin"
    assert times("30 2 * * *", "2027-03-27T00:00", 3, zone) == ["27 01:30", "29 00:30"]
    assert times("30 2 * * *", "2027-10-31T00:00", 2, zone) == ["31 00:30", "31 01:30", "01 01:30"]


def test_an_extension_that_an_earlier_release_stored_keeps_its_times() -> None:
    assert times("0 0 L * ?", "2027-02-01T00:00", 28) == ["28 00:00"]


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("0 0 L * *", 'failed to parse int from L: strconv.Atoi: parsing "L": invalid syntax'),
        ("0 0 * * fri-sun", "beginning of range (5) beyond end of range (0): fri-sun"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("*/2/2 * * * *", "too many slashes: */2/2"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("*/-1 * * * *", "negative number (-1) not allowed: -1"),
        ("@every 1d", 'time: unknown unit "d" in duration "1d"'),
        ("@every 5", 'time: missing unit in duration "5"'),
        ("@every ", 'time: invalid duration ""'),
    ],
)
def test_errors_are_those_of_kubernetes(expression: str, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        parse_schedule(expression)
