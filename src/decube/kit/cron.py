"""Evaluates five-field cron expressions in a time zone, for the schedules of jobs.

Daylight saving time is handled as in Debian's cron, so that a daily job runs once every day:

* A time that is skipped in spring fires at the end of the gap. Kubernetes and Nomad skip it, and
  with it the job for that day.
* A time that is repeated in autumn fires once, at its first occurrence. Kubernetes fires twice.
* If the minute or hour field starts with `*`, the expression follows elapsed time: `0 * * * *`
  fires 23 or 25 times on those days.

Callers check the number of fields and the length themselves, because their error messages differ.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from cronsim import CronSim, CronSimError

if TYPE_CHECKING:
    from collections.abc import Iterator

MACROS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
EXPRESSION_LENGTH_MAX: Final = 200
"""Longer expressions are slow to evaluate. A list of every second minute has 90 characters."""

_REFERENCE_TIME: Final = datetime(2026, 1, 1, tzinfo=UTC)
_INITIAL_LOOKBACK: Final = timedelta(minutes=2)
_MINUTE_S: Final = 60
_HOUR_S: Final = 3600


@dataclass(frozen=True, slots=True)
class CronSchedule:
    """A valid five-field cron expression and the time zone in which it is evaluated."""

    expression: str
    zone: tzinfo

    def after(self, start: datetime) -> Iterator[datetime]:
        """Yield the fire times after `start`, ascending and in UTC. The sequence may be finite."""
        previous = start
        for local_time in _ClockChangeAwareCronSim(self.expression, start.astimezone(self.zone)):
            fire_time = local_time.astimezone(UTC)
            # Around a clock change, a later local time can be the same or an earlier instant.
            if fire_time > previous:
                previous = fire_time
                yield fire_time

    def latest(self, after: datetime, until: datetime) -> datetime | None:
        """Return the last fire time in the interval `(after, until]`, if there is one."""
        if after >= until:
            return None
        # Widen the window gradually: a frequent schedule has many fire times in a long outage.
        lookback = _INITIAL_LOOKBACK
        while True:
            start = until - min(lookback, until - after)
            latest = None
            for fire_time in self.after(start):
                if fire_time > until:
                    break
                latest = fire_time
            if latest is not None or start == after:
                return latest
            lookback *= 4


@lru_cache(maxsize=1024)
def syntax_error(expression: str) -> str | None:
    """Return the parser's error message for a cron expression, or None if it parses."""
    try:
        CronSim(expression, _REFERENCE_TIME)
    except CronSimError as error:
        return str(error)
    return None


def ever_fires(expression: str) -> bool:
    """Return whether a cron expression that parses matches any date in the next 50 years."""
    return next(CronSim(expression, _REFERENCE_TIME), None) is not None


class _ClockChangeAwareCronSim(CronSim):
    """Corrects CronSim, which assumes that clocks change by whole hours, and on the hour.

    Lord Howe shifts by half an hour, Chatham at 02:45, and Havana skips midnight.
    """

    def tick(self, seconds: int = 1) -> None:
        """Advance, but not beyond a change of the clocks."""
        start = self.dt
        super().tick(seconds)
        if seconds > _MINUTE_S and self.dt.utcoffset() != start.utcoffset():
            self.dt = start
            while self.dt.utcoffset() == start.utcoffset():
                super().tick(_MINUTE_S - self.dt.second)

    def advance_hour(self) -> bool:
        if self.dt.hour == 0 and self.dt.tzinfo:  # CronSim jumps to midnight, which may not exist
            self.dt = self.dt.astimezone(UTC).astimezone(self.dt.tzinfo)
        if self.dt.hour in self.hours:
            return False
        while self.dt.hour not in self.hours:
            self.tick(_HOUR_S - self.dt.minute * _MINUTE_S - self.dt.second)
            if self.dt.hour == 0:
                break  # the caller must check the new day
        return True
