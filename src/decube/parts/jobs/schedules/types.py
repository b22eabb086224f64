"""Schedules as they are stored, at `/decube/schedules/NAME`, and as the API shows them."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from decube.access.users import User
from decube.kit.errors import Invalid
from decube.model.metadata import Resource
from decube.model.names import check_name
from decube.objects.kind import Kind
from decube.parts.jobs.schedules.recurrence import parse_cron, parse_zone
from decube.parts.jobs.schedules.runs import Arguments
from decube.parts.jobs.types import Notification

Overlap = Literal["skip", "queue", "replace", "allow"]
"""What happens at a scheduled time while an earlier run of the schedule is unfinished.

skip: nothing runs. queue: the new run waits for the earlier ones; at most one waits. replace: the
earlier runs are cancelled, and then the new one starts. allow: both run."""

CATCH_UP_S_DEFAULT: Final = 3600
CATCH_UP_S_MIN: Final = 60
"""Another server needs up to this time to take over from a lost leader."""
CATCH_UP_S_MAX: Final = 31 * 24 * 3600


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
