"""Schedules as stored at `/decube/schedules/NAME`, their validation, and their launch times."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from itertools import islice, takewhile
from typing import Final, Literal

import msgspec

from decube.access.users import Method, User
from decube.jobs.namespaces import namespace_of_object, validate_qualified
from decube.jobs.schedules.recurrence import parse_cron, parse_zone
from decube.jobs.types import NO_CHOICE, MachineChoice, Notification
from decube.kit.errors import Invalid
from decube.model.catch_up import CATCH_UP_S_MAX, CATCH_UP_S_MIN
from decube.model.metadata import Resource
from decube.model.names import validate_name
from decube.objects.kind import Kind

Overlap = Literal["skip", "queue", "replace", "allow"]
"""The concurrency policy at a launch time while an earlier run of the schedule is unfinished.

skip: nothing runs. queue: the new run waits for the earlier ones; at most one waits. replace: the
earlier runs are cancelled, and then the new one starts. allow: both run.
"""

CATCH_UP_S_DEFAULT: Final = 3600
CLOCK_SKEW_MAX: Final = timedelta(minutes=30)
"""The clocks of healthy servers differ by less than this."""


class StoredArguments(msgspec.Struct, frozen=True):
    """The arguments of a schedule. `secret` is the ciphertext of the secret ones, or ""."""

    plain: dict[str, str] = {}
    secret: str = ""


class ScheduleSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """Specifies which job a schedule runs, when, and with which arguments.

    Either `cron` with its `time_zone` is set, or `at`, the date of a single run. After an outage,
    only the latest missed time is launched, and only if it is at most `catch_up_seconds` old. Runs
    belong to `user`, who last changed the schedule, with the `groups` and login `method` of then.
    `earlier_users` changed it before, and count as requesters of its runs. `notify` adds receivers
    to the job's. Users can only pause, resume and trigger a schedule from a `source`, until it
    `has_left` the repository. That pauses it, until it returns or a user takes it over.
    """

    job: str = ""
    cron: str = ""
    time_zone: str = "UTC"
    at: str = ""
    arguments: StoredArguments = StoredArguments()
    overlap: Overlap = "skip"
    catch_up_seconds: int = CATCH_UP_S_DEFAULT
    machines: MachineChoice = NO_CHOICE
    paused: bool = False
    user: str = ""
    groups: tuple[str, ...] = ()
    method: Method = "token"
    notify: tuple[Notification, ...] = ()
    earlier_users: tuple[str, ...] = ()
    source: str = ""
    has_left: bool = False

    @property
    def manager(self) -> str:
        """The source that manages it, or ""."""
        return "" if self.has_left else self.source

    @property
    def is_paused(self) -> bool:
        """Whether its times start no runs."""
        return self.paused or self.has_left

    @property
    def authors(self) -> tuple[str, ...]:
        """The names of all users who have created or changed the schedule."""
        return tuple(dict.fromkeys(filter(None, (*self.earlier_users, self.user))))

    @property
    def owner(self) -> User:
        """The user on whose behalf the schedule's runs are queued."""
        return User(name=self.user, groups=self.groups, method=self.method)


class ScheduleStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The launch progress of a schedule.

    Every launch time up to `decided_until` is handled: it got a run, or was skipped. `last_time` is
    the latest launch, scheduled or manual. `last_run` is its run, or "" if it was skipped for
    `last_reason`.

    `skipped_count` counts the times that `overlap` skipped while an earlier run was executing, and
    `missed_count` all other times without a run.
    """

    decided_until: str = ""
    last_time: str = ""
    last_run: str = ""
    last_reason: str = ""
    skipped_count: int = 0
    missed_count: int = 0
    last_missed_time: str = ""
    last_missed_reason: str = ""


class Schedule(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A schedule that launches runs of a job, comparable to a CronJob."""

    spec: ScheduleSpec = ScheduleSpec()
    status: ScheduleStatus = ScheduleStatus()


def validate_schedule(schedule: Schedule) -> None:
    """Validate a schedule's name, timing and catch-up window. Raises `Invalid`."""
    validate_qualified(validate_name, schedule.metadata.name)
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
    "schedules",
    "schedule",
    Schedule,
    validate_schedule,
    is_namespaced=False,
    check_name=partial(validate_qualified, validate_name),
    fields={"namespace": namespace_of_object},
    namespace_of=namespace_of_object,
)


def is_ahead_of_clock(schedule: Schedule, now: datetime) -> bool:
    """Return whether a schedule's last handled time is in the future, due to a wrong clock."""
    return datetime.fromisoformat(schedule.status.decided_until) > now + CLOCK_SKEW_MAX


def due_time(schedule: Schedule, now: datetime) -> datetime | None:
    """Return the latest launch time that is due and not handled yet, or None."""
    spec, decided = schedule.spec, datetime.fromisoformat(schedule.status.decided_until)
    if spec.is_paused:
        return None
    if spec.cron:
        return parse_cron(spec.cron, spec.time_zone).latest(decided, now)
    date = datetime.fromisoformat(spec.at)
    return date if decided < date <= now else None


def times_before(schedule: Schedule, due: datetime, count: int) -> list[datetime]:
    """Return the first `count` launch times that are not handled yet, and older than `due`."""
    spec, decided = schedule.spec, datetime.fromisoformat(schedule.status.decided_until)
    times = parse_cron(spec.cron, spec.time_zone).after(decided) if spec.cron else iter(())
    return list(islice(takewhile(lambda time: time < due, times), count))


def next_times(schedule: Schedule, now: datetime, count: int, days: int = 0) -> list[datetime]:
    """Return up to `count` launch times after `now`. With `days`, only the first can be later."""
    spec = schedule.spec
    if spec.is_paused:
        return []
    if spec.cron:
        times = islice(parse_cron(spec.cron, spec.time_zone).after(now), count)
        first = list(islice(times, 1))
        return [*first, *takewhile(lambda time: not days or (time - now).days < days, times)]
    date = datetime.fromisoformat(spec.at)
    return [date] if date > now else []
