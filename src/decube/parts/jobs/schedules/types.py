"""Schedules as they are stored, at `/decube/schedules/NAME`, and as the API shows them."""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.access.users import User
from decube.kit.errors import Invalid
from decube.model.metadata import Resource
from decube.model.names import check_name
from decube.objects.kind import Kind
from decube.parts.jobs.schedules.recurrence import parse_cron, parse_zone
from decube.parts.jobs.types import Notification

if TYPE_CHECKING:
    from decube.parts.jobs.schedules.types import Schedule

Overlap = Literal["skip", "queue", "replace", "allow"]
"""What happens at a scheduled time while an earlier run of the schedule is unfinished.

skip: nothing runs. queue: the new run waits for the earlier ones; at most one waits. replace: the
earlier runs are cancelled, and then the new one starts. allow: both run."""

CATCH_UP_S_DEFAULT: Final = 3600
CATCH_UP_S_MIN: Final = 60
"""Another server needs up to this time to take over from a lost leader."""
CATCH_UP_S_MAX: Final = 31 * 24 * 3600
CLOCK_ERROR_MAX: Final = timedelta(minutes=30)
"""The clocks of servers that work differ by less."""


class Arguments(msgspec.Struct, frozen=True):
    """Arguments as they may be stored. `secret` has the encrypted ones, "" without any."""

    plain: dict[str, str] = {}
    secret: str = ""


class ScheduleSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """When a job runs, and how.

    Either `cron` with its `time_zone` is set, or `at`, the date of a single run. After an outage,
    only the latest missed time runs, if it is not older than `catch_up_seconds`. Runs belong to
    `user`, who changed the schedule last, with the groups that the user had then. `notify` are
    receivers in addition to those of the job.
    """

    job: str = ""
    cron: str = ""
    time_zone: str = "UTC"
    at: str = ""
    arguments: Arguments = Arguments()
    overlap: Overlap = "skip"
    catch_up_seconds: int = CATCH_UP_S_DEFAULT
    paused: bool = False
    user: str = ""
    groups: tuple[str, ...] = ()
    notify: tuple[Notification, ...] = ()

    @property
    def owner(self) -> User:
        """The user to whom the runs belong."""
        return User(name=self.user, groups=self.groups, method="token")


class ScheduleStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """What happened so far.

    Times up to `decided_until` are done: each had its run, or none for a reason. `last_time` is the
    latest of them, or of a run that a user started. `last_run` is its run, or "" if it had none
    because of `last_reason`.
    """

    decided_until: str = ""
    last_time: str = ""
    last_run: str = ""
    last_reason: str = ""


class Schedule(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A schedule as it is stored."""

    spec: ScheduleSpec = ScheduleSpec()
    status: ScheduleStatus = ScheduleStatus()


def check_schedule(schedule: Schedule) -> None:
    """Raise `Invalid` if a schedule breaks a rule."""
    check_name(schedule.metadata.name)
    spec = schedule.spec
    if not spec.job:
        raise Invalid("job is required", field="job")
    if bool(spec.cron) == bool(spec.at):
        raise Invalid("set either cron or at: repeated times, or one date", field="cron")
    if spec.cron:
        parse_cron(spec.cron, spec.time_zone)
    else:
        parse_zone(spec.time_zone)
    if not CATCH_UP_S_MIN <= spec.catch_up_seconds <= CATCH_UP_S_MAX:
        raise Invalid(
            f"catch_up_seconds {spec.catch_up_seconds} is not between {CATCH_UP_S_MIN} and "
            f"{CATCH_UP_S_MAX}",
            field="catch_up_seconds",
        )


SCHEDULES: Final = Kind(
    "schedules", "schedule", Schedule, check_schedule, is_namespaced=False, check_name=check_name
)


# MERGED Which time of a schedule is due, and which come next. Pure functions.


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
