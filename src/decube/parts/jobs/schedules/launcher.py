"""Starts runs at their times, on the leader.

Each schedule waits in one queue until its next time, or until it changes. Nothing is lost between
two leaders: what is due follows from the stored schedules.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.model.timestamps import rfc3339
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.parts.jobs.schedules.runs import ScheduledRun
from decube.parts.jobs.schedules.types import SCHEDULES, due_time, is_ahead, next_times
from decube.reconcile.leader import LeaderController

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.cache_entries import Entry
    from decube.objects.objects import Objects
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.schedules.runs import RunSubmitter
    from decube.parts.jobs.schedules.types import Schedule
    from decube.store.protocol import Store

SLEEP_S_MAX: Final = 600.0
"""The wall clock can be set while a schedule waits."""
CONFLICT_S: Final = 1.0
KEPT_AFTER_LAST_RUN: Final = timedelta(days=7)
"""How long a schedule with one date remains after it."""
_WORKERS: Final = 8

_SYSTEM_CLOCK: Final = SystemClock()
_WAITING_MAX: Final = 1
_log = structlog.get_logger("decube.schedules")


class ScheduleTimer:
    """Runs the schedules of a store while this server leads."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        starter: Starter,
        *,
        is_leader: Callable[[], bool],
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._starter = starter
        self._clock = clock
        decode = Codec(SCHEDULES, unreadable).decode
        self._controller = LeaderController(
            name="schedules",
            open_cache=lambda: Cache(store, SCHEDULES.scope(), view=decode, clock=clock),
            reconcile=self._reconcile,
            is_leader=is_leader,
            workers=_WORKERS,
            clock=clock,
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.run()

    async def _reconcile(self, entry: Entry[Schedule]) -> float | None:
        """Start the run that is due; return the seconds until the next time."""
        schedule, now = entry.view, self._clock.now()
        try:
            if await self._has_decided(schedule, now):
                return None  # this changed the schedule, which is reconciled again
        except Conflict:
            return CONFLICT_S  # the schedule has changed, and its new version comes soon
        if upcoming := next_times(schedule, now, 1):
            return _seconds_until(upcoming[0], now)
        if not schedule.spec.at or schedule.spec.paused:
            return None
        end = datetime.fromisoformat(schedule.spec.at) + KEPT_AFTER_LAST_RUN
        if now < end:
            return _seconds_until(end, now)
        await self._starter.remove(schedule)
        return None

    async def _has_decided(self, schedule: Schedule, now: datetime) -> bool:
        """Start the run that is due. Return whether there was something to decide."""
        if is_ahead(schedule, now):
            await self._starter.decide_again(schedule, now)
        elif (time := due_time(schedule, now)) is not None:
            await self._starter.start_scheduled(schedule, time, now)
        else:
            return False
        return True


def _seconds_until(moment: datetime, now: datetime) -> float:
    return min((moment - now).total_seconds(), SLEEP_S_MAX)


# MERGED Starts the runs of a schedule, each time exactly once.
# MERGED
# MERGED The run is queued in the transaction that writes its time to the schedule, under the condition that
# MERGED the schedule has not changed since it was read. Of several servers that all believe to lead, one
# MERGED succeeds, and so does one of two users. Runs that users start count for the overlap, too: each of
# MERGED them changes the schedule, and the list of unfinished runs is at least as new as the schedule.


class Starter:
    """Starts runs at scheduled times, or when a user wants one."""

    def __init__(self, schedules: Objects[Schedule], runs: RunSubmitter) -> None:
        self._schedules = schedules
        self._runs = runs

    async def start_scheduled(self, schedule: Schedule, time: datetime, now: datetime) -> None:
        """Decide about a time that is due: start its run, or record why there is none.

        Raises `Conflict` if the schedule has changed.
        """
        late_s = (now - time).total_seconds()
        if late_s > schedule.spec.catch_up_seconds:
            reason = f"no server started it until {rfc3339(now)}: see catch_up_seconds"
            await self._record(schedule, time, reason)
            return
        unfinished = await self._unfinished(schedule)
        if reason := _obstacle(schedule, unfinished):
            await self._record(schedule, time, reason)
            return
        try:
            await self._start(schedule, time, schedule.spec.owner, unfinished, is_forced=False)
        except (NotFound, Invalid, Denied) as error:
            await self._record(schedule, time, error.message)

    async def start_now(self, schedule: Schedule, now: datetime, user: User) -> Name:
        """Start a run for a user and return its id.

        Raises `Conflict` if the overlap policy forbids it or the schedule has changed, and what
        `RunSubmitter.queue` raises.
        """
        unfinished = await self._unfinished(schedule)
        if reason := _obstacle(schedule, unfinished):
            raise Conflict(f"schedule {schedule.metadata.name} starts no run now: {reason}")
        return await self._start(schedule, now, user, unfinished, is_forced=True)

    async def decide_again(self, schedule: Schedule, now: datetime) -> None:
        """Let all times from now on run. Raises `Conflict` if the schedule has changed."""
        status = replace(schedule.status, decided_until=rfc3339(now))
        await self._schedules.update(
            "",
            schedule.metadata.name,
            lambda current: replace(current, status=status),
            expected=schedule.metadata.resource_version,
        )
        _log.warning("a wrong clock had run a schedule", schedule=schedule.metadata.name)

    async def remove(self, schedule: Schedule) -> None:
        """Delete a schedule whose only date has passed. Raises `Conflict` if it has changed."""
        metadata = schedule.metadata
        await self._schedules.delete("", metadata.name, expected=metadata.resource_version)
        _log.info("a schedule whose date has passed was deleted", schedule=metadata.name)

    async def _unfinished(self, schedule: Schedule) -> Sequence[Name]:
        if schedule.spec.overlap == "allow":
            return ()
        metadata = schedule.metadata
        return await self._runs.unfinished(metadata.name, metadata.resource_version)

    async def _start(
        self,
        schedule: Schedule,
        time: datetime,
        user: User,
        unfinished: Sequence[Name],
        *,
        is_forced: bool,
    ) -> Name:
        metadata, spec = schedule.metadata, schedule.spec
        run = ScheduledRun(
            id=self._runs.new_id(),
            job=spec.job,
            arguments=spec.arguments,
            schedule=metadata.name,
            scheduled_at="" if is_forced else rfc3339(time),
            is_alone=spec.overlap in ("queue", "replace"),
            notify=spec.notify,
        )
        companions = await self._schedules.prepare_update(
            "",
            metadata.name,
            lambda current: _decided(current, time, run=run.id, is_forced=is_forced),
            expected=metadata.resource_version,
        )
        await self._runs.queue(user, run, companions=companions)
        if spec.overlap == "replace":
            # Only after the new run is certain: another server may be faster with it.
            for run_id in unfinished:
                await self._runs.cancel(run_id, user)
        return run.id

    async def _record(self, schedule: Schedule, time: datetime, reason: str) -> None:
        """Record a time without a run."""
        name = schedule.metadata.name
        await self._schedules.update(
            "",
            name,
            lambda current: _decided(current, time, reason=reason),
            expected=schedule.metadata.resource_version,
        )
        _log.warning("a scheduled time has no run", schedule=name, time=rfc3339(time), why=reason)


def _obstacle(schedule: Schedule, unfinished: Sequence[Name]) -> str:
    """Return why the overlap policy allows no further run, or ""."""
    policy = schedule.spec.overlap
    if policy == "skip" and unfinished:
        return f"run {unfinished[0]} is unfinished"
    if policy == "queue" and len(unfinished) > _WAITING_MAX:
        return f"run {unfinished[-1]} waits already"
    return ""


def _decided(
    schedule: Schedule, time: datetime, *, run: str = "", reason: str = "", is_forced: bool = False
) -> Schedule:
    status = replace(schedule.status, last_time=rfc3339(time), last_run=run, last_reason=reason)
    if not is_forced:
        status = replace(status, decided_until=rfc3339(time))
    return replace(schedule, status=status)
