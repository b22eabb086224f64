"""Finds the schedules for which Debian's cron and Kubernetes give different times.

Comparing all times would take minutes for `* * * * *`. So days, times of day, and the hours around
each change of the clocks are compared separately.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import pairwise, takewhile
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from decube.kit.cron import MACROS
from decube.registry.strategies.batch.schedules import parse_debian_schedule, parse_schedule

_DAY: Final = timedelta(days=1)
_HOUR: Final = timedelta(hours=1)
_DAYS_COMPARED: Final = timedelta(days=5 * 366)
"""Kubernetes looks no further for the next time."""
_CLOCK_CHANGES_COMPARED: Final = timedelta(days=12 * 366)
"""In this time a change of the clocks on a day of the week falls on each of its dates."""
_AROUND_CLOCK_CHANGE: Final = 3 * _HOUR
_CACHED_MAX: Final = 1024


def do_cron_rules_differ(schedule: str, zone: str, year: int) -> bool:
    """Return whether the two kinds of rules give a CronJob other times, from a year on."""
    expression, start = MACROS.get(schedule, schedule), datetime(year, 1, 1, tzinfo=UTC)
    try:
        minutes, hours, days = expression.split(maxsplit=2)
        time_zone = ZoneInfo(zone or "UTC")
        return (
            _do_times_differ(f"0 12 {days}", UTC, start, _DAYS_COMPARED)
            or _do_times_differ(f"{minutes} {hours} * * *", UTC, start, _DAY)
            or any(
                _do_times_differ(
                    expression, time_zone, change - _AROUND_CLOCK_CHANGE, 2 * _AROUND_CLOCK_CHANGE
                )
                for change in _find_clock_changes(time_zone, start)
            )
        )
    except ValueError, ZoneInfoNotFoundError:
        return False  # Only one kind of rules knows `@every` or `L`, and these apply.


@lru_cache(_CACHED_MAX)
def _do_times_differ(expression: str, zone: tzinfo, start: datetime, span: timedelta) -> bool:
    kubernetes, debian = parse_schedule(expression, zone), parse_debian_schedule(expression, zone)
    if isinstance(kubernetes, timedelta):
        return False
    first, second = (
        list(takewhile(lambda time: time < start + span, rules.after(start)))
        for rules in (kubernetes, debian)
    )
    return first != second


@lru_cache(_CACHED_MAX)
def _find_clock_changes(zone: tzinfo, start: datetime) -> list[datetime]:
    """Return the start of each hour in which the offset of a zone changes."""

    def find(first: datetime, step: timedelta, span: timedelta) -> list[datetime]:
        times = ((first + index * step).astimezone(zone) for index in range(span // step + 1))
        return [
            earlier.astimezone(UTC)
            for earlier, later in pairwise(times)
            if earlier.utcoffset() != later.utcoffset()
        ]

    return [
        hour
        for day in find(start, _DAY, _CLOCK_CHANGES_COMPARED)
        for hour in find(day, _HOUR, _DAY)
    ]
