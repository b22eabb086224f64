"""The user-facing operations on schedules: create, update, pause, trigger and delete."""

from __future__ import annotations

from copy import copy
from datetime import datetime
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from decube.jobs.definitions.choice_rules import AdmitChoices, admit_any
from decube.jobs.definitions.listing import list_query
from decube.jobs.definitions.managed import managed_error
from decube.jobs.namespaces import GLOBAL, beside
from decube.jobs.runs.requesters import requesters_behind
from decube.jobs.schedules.recurrence import cron_step_warnings, parse_date, parse_zone
from decube.jobs.schedules.types import (
    SCHEDULES,
    Overlap,
    Schedule,
    ScheduleSpec,
    StoredArguments,
    next_times,
)
from decube.jobs.types import MachineChoice
from decube.kit.errors import DecubeError, Denied, Invalid
from decube.kit.tasks import cooperative_batches
from decube.model.metadata import ObjectMeta, ResourceVersion
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping, Sequence

    from decube.access.users import User
    from decube.jobs.schedules.launcher import ScheduleLauncher
    from decube.jobs.schedules.runs import RunSubmitter
    from decube.jobs.types import Job, Notification
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.objects import Objects
    from decube.objects.pagination import Page
    from decube.objects.staging import StagedWrites

_WARNINGS_MAX: Final = 20
_SCHEDULES_PER_YIELD: Final = 10
_log = structlog.get_logger("decube.jobs")


class ScheduleChange(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A partial update of a schedule. Absent fields keep their values.

    `at` is a date and time, local in `time_zone` unless it has an offset.
    """

    job: str | UnsetType = UNSET
    cron: str | UnsetType = UNSET
    time_zone: str | UnsetType = UNSET
    at: str | UnsetType = UNSET
    arguments: dict[str, str] | UnsetType = UNSET
    machines: MachineChoice | UnsetType = UNSET
    overlap: Overlap | UnsetType = UNSET
    catch_up_seconds: int | UnsetType = UNSET
    paused: bool | UnsetType = UNSET

    def applied_to(self, spec: ScheduleSpec) -> ScheduleSpec:
        """Return `spec` with this update applied, except for `arguments`. Raises `Invalid`."""
        names = set(ScheduleChange.__struct_fields__) - {"arguments"}
        given = {name: value for name in names if (value := getattr(self, name)) is not UNSET}
        if self.cron and self.at is UNSET:
            given["at"] = ""
        if self.at and self.cron is UNSET:
            given["cron"] = ""
        changed = replace(spec, **given)
        if self.at is not UNSET and self.at:
            changed = replace(changed, at=rfc3339(parse_date(self.at, changed.time_zone)))
        return changed


class ScheduleService:
    """Creates, updates, pauses, triggers and deletes schedules on behalf of users."""

    def __init__(
        self,
        schedules: Objects[Schedule],
        runs: RunSubmitter,
        launcher: ScheduleLauncher,
        clock: Clock,
    ) -> None:
        self._objects = schedules
        self._runs = runs
        self._launcher = launcher
        self._clock = clock
        self.admit_choices: AdmitChoices = admit_any
        self._source = ""

    def for_source(self, source: str, stage: StagedWrites, runs: RunSubmitter) -> ScheduleService:
        """Return the service through which a source stages the changes of a commit."""
        staged = copy(self)
        staged._source, staged._runs = source, runs  # noqa: SLF001 - its own class
        staged._objects = self._objects.staged_in(stage)  # noqa: SLF001
        return staged

    async def disown(self, name: str, *, is_released: bool) -> None:
        """Let users change a schedule that has left its repository, or whose source is removed."""

        def change(current: Schedule) -> Schedule:
            spec = current.spec
            if is_released:
                return replace(
                    current, spec=replace(spec, source="", has_left=False, paused=spec.is_paused)
                )
            return replace(current, spec=replace(spec, has_left=True))

        await self._objects.update("", name, change)

    async def create(
        self,
        name: str,
        change: ScheduleChange,
        user: User,
        *,
        annotations: Mapping[str, str] | None = None,
        notify: tuple[Notification, ...] = (),
    ) -> Schedule:
        """Create a schedule. Raises `Invalid`, `AlreadyExists`, `NotFound` and `Denied`."""
        metadata = ObjectMeta(name=SCHEDULES.check_name(name), annotations=dict(annotations or {}))
        draft = Schedule(metadata, ScheduleSpec(notify=notify))
        return await self._objects.create((await self._prepare_update(draft, change, user))(draft))

    async def get(self, name: str) -> Schedule:
        """Read a schedule. Raises `NotFound`."""
        return await self._objects.get("", name)

    async def get_authorized(self, name: str, user: User) -> Schedule:
        """Read a schedule whose job admits a user. Raises `NotFound` and `Denied`."""
        schedule = await self.get(name)
        await self._runs.authorize(schedule.spec.job, user)
        return schedule

    async def list(
        self, limit: int = 0, continue_token: str = "", *, namespace: str = GLOBAL
    ) -> Page[Schedule]:
        """Read a page of the schedules of a namespace, or with `*` of all."""
        return await self._objects.list(
            list_query(namespace, limit=limit, continue_token=continue_token)
        )

    async def scan(self) -> AsyncIterator[Schedule]:
        """Yield all schedules, reading one page at a time. Other tasks run in between."""
        async for schedules in self._objects.pages():
            async for batch in cooperative_batches(schedules, _SCHEDULES_PER_YIELD):
                for schedule in batch:
                    yield schedule

    async def update(
        self,
        name: str,
        change: ScheduleChange,
        user: User,
        *,
        expected: ResourceVersion | None = None,
    ) -> Schedule:
        """Update a schedule. Its runs belong to `user` from now on.

        Launch times before the update are not caught up. Raises like `create`, and `Conflict`.
        """
        schedule = await self.get_authorized(name, user)
        if schedule.spec.has_left and not self._source and change.paused is UNSET:
            change = replace(change, paused=True)  # Only an explicit order resumes it.
        apply = await self._prepare_update(schedule, change, user)
        return await self._objects.update("", name, apply, expected=expected)

    async def set_paused(self, name: str, user: User, *, paused: bool) -> Schedule:
        """Pause or resume a schedule. Launch times during the pause are not caught up.

        Whoever resumes one that has left its repository, or lost its owner, takes it over.
        """
        if not paused and await self._is_abandoned(await self.get_authorized(name, user)):
            return await self.update(name, ScheduleChange(paused=False), user)

        def change(current: Schedule) -> Schedule:
            if current.spec.paused == paused:
                return current
            return self._with_spec_effective_now(current, replace(current.spec, paused=paused))

        return await self._objects.update("", name, change)

    async def delete(self, name: str) -> bool:
        """Delete a schedule; its runs stay. Return whether it existed."""
        return await self._objects.delete("", name, check=self._reject_managed)

    async def trigger(self, name: str, user: User, idempotency_key: str = "") -> Name:
        """Launch a run of a schedule now, even if it is paused, and return the run's id.

        Repeating an `idempotency_key` returns the first run. Raises `NotFound`, and `Conflict` if
        the overlap policy forbids it.
        """
        # Read first: a launch after this changes the schedule, which fails a second one.
        schedule = await self.get(name)
        if first := await self._runs.find_by_key(user, schedule, idempotency_key):
            return first
        return await self._launcher.launch_now(schedule, self._clock.now(), user, idempotency_key)

    async def warnings_for(self, job: Job) -> Sequence[str]:
        """Return a warning for each schedule that cannot start with this definition of a job."""
        warnings: list[str] = []
        now = rfc3339(self._clock.now())
        try:
            async for schedules in self._objects.pages():
                upcoming = [item for item in schedules if not item.spec.at or item.spec.at > now]
                for schedule, reason in await self._runs.obstacles(upcoming, job):
                    name, spec = schedule.metadata.name, schedule.spec
                    warnings.append(f"schedule {name} cannot start job {spec.job}: {reason}")
                if len(warnings) >= _WARNINGS_MAX:
                    break
        except DecubeError as error:
            # The job is stored already, so its request must not fail.
            warnings.append(f"the schedules of the job were not checked: {error.message}")
        return warnings[:_WARNINGS_MAX]

    def next_times(self, schedule: Schedule, count: int, days: int = 0) -> Sequence[datetime]:
        """Return a schedule's next launch times, in its time zone."""
        zone = parse_zone(schedule.spec.time_zone)
        times = next_times(schedule, self._clock.now(), count, days)
        try:
            return [time.astimezone(zone) for time in times]
        except OverflowError:  # the local date is after the year 9999
            return times

    async def _is_abandoned(self, schedule: Schedule) -> bool:
        if schedule.spec.manager:  # It gets a new owner only with its source.
            return False
        try:
            await self._launcher.owner_of(schedule)
        except Denied:
            return True
        return schedule.spec.has_left

    async def _prepare_update(
        self, schedule: Schedule, change: ScheduleChange, user: User
    ) -> Callable[[Schedule], Schedule]:
        """Validate an update, and return the function that applies it to the latest version.

        The caller has authorized `user` for the job that `schedule` has so far.
        """
        if change.job is not UNSET:
            change = replace(change, job=beside(schedule.metadata.name, change.job))
        spec = change.applied_to(schedule.spec)
        given, kept = change.arguments, spec.arguments
        SCHEDULES.check(Schedule(schedule.metadata, spec))
        if spec.cron != schedule.spec.cron:
            for warning in cron_step_warnings(spec.cron):  # Proctor's responses have no warnings
                _log.warning(warning, schedule=schedule.metadata.name)
        if spec.at and datetime.fromisoformat(spec.at) <= self._clock.now():
            raise Invalid(f"at {spec.at} is in the past", field="at")
        if given is not UNSET:
            kept = StoredArguments()
        if spec.job != schedule.spec.job:
            await self._runs.authorize(spec.job, user)
        admitted = await self._runs.admit(user, spec.job, given or {}, kept)
        if (change.job, given, change.machines) != (UNSET, UNSET, UNSET):
            await self.admit_choices(spec.job, admitted.plain, spec.machines)

        def apply(current: Schedule) -> Schedule:
            self._reject_managed(current)
            authors = dict.fromkeys((*current.spec.authors, *requesters_behind(user)))
            changed = replace(
                change.applied_to(current.spec),
                source=self._source,
                has_left=False,
                user=user.name,
                groups=user.groups,
                method=user.method,
                earlier_users=tuple(name for name in authors if name != user.name),
            )
            if given is not UNSET:
                changed = replace(changed, arguments=admitted)
            return self._with_spec_effective_now(current, changed)

        return apply

    def _reject_managed(self, schedule: Schedule) -> None:
        if schedule.spec.manager not in ("", self._source):
            raise managed_error(f"schedule {schedule.metadata.name}", schedule.spec.source)

    def _with_spec_effective_now(self, schedule: Schedule, spec: ScheduleSpec) -> Schedule:
        # The clock of the server that started the last run can be a little ahead of this one.
        decided = max(schedule.status.decided_until, rfc3339(self._clock.now()))
        status = replace(schedule.status, decided_until=decided)
        return Schedule(schedule.metadata, spec, status)
