"""Which time of a schedule is due, and which come next. Pure functions."""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.parts.jobs.schedules.recurrence import parse_cron

if TYPE_CHECKING:
    from decube.parts.jobs.schedules.types import Schedule

CLOCK_ERROR_MAX: Final = timedelta(minutes=30)
"""The clocks of servers that work differ by less."""


def is_ahead(schedule: Schedule, now: datetime) -> bool:
    """Return whether a server with a wrong clock has decided about times that are still to come."""
    return datetime.fromisoformat(schedule.status.decided_until) > now + CLOCK_ERROR_MAX


def due_time(schedule: Schedule, now: datetime) -> datetime | None:
    """Return the latest time that has come and is not decided, None without one."""
    spec, decided = schedule.spec, datetime.fromisoformat(schedule.status.decided_until)
    if spec.paused:
        return None
    if spec.cron:
        return parse_cron(spec.cron, spec.time_zone).latest(decided, now)
    moment = datetime.fromisoformat(spec.at)
    return moment if decided < moment <= now else None


def next_times(schedule: Schedule, now: datetime, count: int) -> list[datetime]:
    """Return the next times after a moment, fewer if there are no more."""
    spec = schedule.spec
    if spec.paused:
        return []
    if spec.cron:
        return list(islice(parse_cron(spec.cron, spec.time_zone).after(now), count))
    moment = datetime.fromisoformat(spec.at)
    return [moment] if moment > now else []
