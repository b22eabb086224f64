"""Launches the runs of schedules on the leader, exactly once for each launch time.

`ScheduleTimer` is a controller that requeues each schedule for its next time. A leader failover
loses nothing, because the due times follow from the stored schedules.

`ScheduleLauncher` queues a run in the transaction that records its time in the schedule, on the
condition that the schedule is unchanged. So of two servers that both believe they lead, or of two
users, only one succeeds. Manual launches count for the overlap policy too: each updates the
schedule, and the list of unfinished runs is at least as new as the schedule.

A time without a run is *missed*, unless the overlap policy skips it while an earlier run executes.
The same transaction then adds a failed run to the history, which notifies the job's receivers.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog
from msgspec.structs import replace

from decube.jobs.definitions.secrets import KeyMissing
from decube.jobs.quotas import QuotaExceeded
from decube.jobs.schedules.runs import RunSubmitter, ScheduledRun
from decube.jobs.schedules.types import (
    SCHEDULES,
    due_time,
    is_ahead_of_clock,
    next_times,
    times_before,
)
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, Corrupt, Denied, Invalid, NotFound
from decube.model.timestamps import rfc3339
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.objects.objects import Companions
from decube.reconcile.leader import LeaderController

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.access.users import User
    from decube.jobs.schedules.types import Schedule, ScheduleStatus
    from decube.model.names import Name
    from decube.objects.cache_storage import Entry
    from decube.objects.codec import UnreadableRows
    from decube.objects.objects import Objects
    from decube.store.protocol import Store
    from decube.store.types import Operation

SLEEP_S_MAX: Final = 600.0
"""The longest requeue delay, because the wall clock can be set while a schedule waits."""
CONFLICT_REQUEUE_S: Final = 1.0
KEPT_AFTER_LAST_RUN: Final = timedelta(days=7)
"""How long a one-time schedule is kept after its date."""
_WORKERS: Final = 8

_SYSTEM_CLOCK: Final = SystemClock()
_QUEUED_RUNS_MAX: Final = 1
_COUNTED_TIMES_MAX: Final = 2000
"""Bounds the work of counting the times of an outage."""
_log = structlog.get_logger("decube.schedules")


class ScheduleTimer:
    """The controller that launches due schedules while this server is the leader."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        launcher: ScheduleLauncher,
        *,
        is_leader: Callable[[], bool],
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._launcher = launcher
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
        """Reconcile schedules while this server is the leader, until cancelled."""
        await self._controller.run()

    async def _reconcile(self, entry: Entry[Schedule]) -> float | None:
        """Launch a schedule if it is due, and return the seconds until it must be requeued."""
        schedule, now = entry.view, self._clock.now()
        try:
            if await self._launch_or_skip_due_run(schedule, now):
                return None  # the update triggers the next reconcile
        except Conflict:
            return CONFLICT_REQUEUE_S  # the cache is stale, and gets the new version soon
        if upcoming := next_times(schedule, now, 1):
            return _seconds_until(upcoming[0], now)
        if not schedule.spec.at or schedule.spec.is_paused:
            return None
        end = datetime.fromisoformat(schedule.spec.at) + KEPT_AFTER_LAST_RUN
        if now < end:
            return _seconds_until(end, now)
        await self._launcher.remove(schedule)
        return None

    async def _launch_or_skip_due_run(self, schedule: Schedule, now: datetime) -> bool:
        """Launch or skip a schedule's due run, and return whether that updated the schedule."""
        if is_ahead_of_clock(schedule, now):
            await self._launcher.reset_to_now(schedule, now)
        elif (time := due_time(schedule, now)) is not None:
            await self._launcher.launch_due(schedule, time, now)
        else:
            return False
        return True


def _seconds_until(time: datetime, now: datetime) -> float:
    return min((time - now).total_seconds(), SLEEP_S_MAX)


class _Trigger(NamedTuple):
    """A user's request to launch a run now."""

    user: User
    idempotency_key: str


class _Miss(NamedTuple):
    """`times` launch times that got no run, from `time` on."""

    time: str
    reason: str
    times: int = 1


async def _stored_owner(schedule: Schedule) -> User:
    return schedule.spec.owner


class ScheduleLauncher:
    """Queues the runs of schedules, applying their overlap policy and catch-up window.

    `owner_of` returns the user of a schedule's next run, or raises `Denied`.
    """

    def __init__(
        self,
        schedules: Objects[Schedule],
        runs: RunSubmitter,
        owner_of: Callable[[Schedule], Awaitable[User]] = _stored_owner,
    ) -> None:
        self.owner_of = owner_of
        self._schedules = schedules
        self._runs = runs

    async def launch_due(self, schedule: Schedule, time: datetime, now: datetime) -> None:
        """Handle a due launch time: queue its run, or record why it has none.

        Raises `Conflict` if the schedule has changed.
        """
        spec, due = schedule.spec, rfc3339(time)
        earlier = times_before(schedule, time, _COUNTED_TIMES_MAX)
        first = rfc3339(earlier[0]) if earlier else due
        outage = f"no server started it until {rfc3339(now)}"
        if (now - time).total_seconds() > spec.catch_up_seconds:
            reason = f"{outage}: see catch_up_seconds"
            await self._record_no_run(
                schedule, due, reason, [_Miss(first, reason, len(earlier) + 1)]
            )
            return
        misses = [_Miss(first, outage, len(earlier))] if earlier else []
        # With `allow`, runs that wait for a secret would pile up without notice.
        is_blocked = spec.overlap == "allow" and bool(await self._runs.unset_secrets(spec.job))
        unfinished = await self._unfinished_run_ids(schedule, is_needed=is_blocked)
        stall = await self._runs.stall_reason(unfinished[0]) if unfinished else ""
        if reason := stall if is_blocked else _overlap_conflict(schedule, unfinished):
            missed = [_Miss(due, stall)] if stall else []
            await self._record_no_run(schedule, due, stall or reason, [*misses, *missed])
            return
        # A run that is replaced before it could start leaves its time without a result.
        is_lost = bool(stall) and spec.overlap == "replace"
        replaced = [_Miss(schedule.status.last_time or due, stall)] if is_lost else []
        delayed = await self._delay_of_only_run(schedule, due)
        try:
            await self._launch_run(schedule, time, None, unfinished, [*misses, *replaced, *delayed])
        except (NotFound, Invalid, Denied, Corrupt, KeyMissing, QuotaExceeded) as error:
            if isinstance(error, KeyMissing) and not misses:
                raise  # retried, because the key can arrive before the next time
            reason = error.message
            await self._record_no_run(schedule, due, reason, [*misses, _Miss(due, reason)])

    async def launch_now(
        self, schedule: Schedule, now: datetime, user: User, idempotency_key: str = ""
    ) -> Name:
        """Launch a run manually and return its id.

        Raises `Conflict` if the overlap policy forbids it or the schedule has changed, and the
        errors of `RunSubmitter.queue`.
        """
        unfinished = await self._unfinished_run_ids(schedule)
        if reason := _overlap_conflict(schedule, unfinished):
            raise Conflict(f"schedule {schedule.metadata.name} starts no run now: {reason}")
        return await self._launch_run(
            schedule, now, _Trigger(user, idempotency_key), unfinished, ()
        )

    async def reset_to_now(self, schedule: Schedule, now: datetime) -> None:
        """Reset a schedule's last handled time to now, after a clock error. Raises `Conflict`."""
        status = replace(schedule.status, decided_until=rfc3339(now))
        await self._schedules.update(
            "",
            schedule.metadata.name,
            lambda current: replace(current, status=status),
            expected=schedule.metadata.resource_version,
        )
        _log.warning("a wrong clock had run a schedule", schedule=schedule.metadata.name)

    async def remove(self, schedule: Schedule) -> None:
        """Delete a one-time schedule whose date has passed. Raises `Conflict` if it has changed."""
        metadata = schedule.metadata
        await self._schedules.delete("", metadata.name, expected=metadata.resource_version)
        _log.info("a schedule whose date has passed was deleted", schedule=metadata.name)

    async def _delay_of_only_run(self, schedule: Schedule, due: str) -> Sequence[_Miss]:
        """Return a miss if a one-time run will wait for a secret: no later time would tell."""
        job = schedule.spec.job
        if not schedule.spec.at or not (unset := await self._runs.unset_secrets(job)):
            return ()
        name, command = unset[0].name, unset[0].command
        return [_Miss(due, f"its run waits for the secret {name}, and starts after `{command}`")]

    async def _unfinished_run_ids(
        self, schedule: Schedule, *, is_needed: bool = False
    ) -> Sequence[Name]:
        if schedule.spec.overlap == "allow" and not is_needed:
            return ()
        metadata = schedule.metadata
        return await self._runs.unfinished(metadata.name, metadata.resource_version)

    async def _launch_run(
        self,
        schedule: Schedule,
        time: datetime,
        trigger: _Trigger | None,
        unfinished: Sequence[Name],
        misses: Sequence[_Miss],
    ) -> Name:
        metadata, spec = schedule.metadata, schedule.spec
        user = trigger.user if trigger else await self.owner_of(schedule)
        records = await self._prepare_records(schedule, misses)
        run = self._new_run(schedule, "" if trigger else rfc3339(time))
        if trigger:
            run = replace(run, idempotency_key=trigger.idempotency_key)
        status = replace(
            _with_misses(schedule.status, misses),
            last_time=rfc3339(time),
            last_run=run.id,
            last_reason="",
            decided_until=run.scheduled_at or schedule.status.decided_until,
        )
        companions = await self._schedules.prepare_update(
            "",
            metadata.name,
            lambda current: replace(current, status=status),
            expected=metadata.resource_version,
        )
        companions = replace(companions, writes=(*companions.writes, *records))
        await self._runs.queue(user, run, companions=companions)
        _log_misses(schedule, misses)
        if spec.overlap == "replace":
            # Cancel only after the launch has succeeded: another server may have won it.
            for run_id in unfinished:
                await self._runs.cancel(run_id, user)
        return run.id

    async def _record_no_run(
        self, schedule: Schedule, due: str, reason: str, misses: Sequence[_Miss]
    ) -> None:
        """Record why a launch time has no run. It is skipped, unless it is the last of `misses`."""
        name, status = schedule.metadata.name, _with_misses(schedule.status, misses)
        is_skipped = not misses or misses[-1].reason != reason
        status = replace(
            status,
            decided_until=due,
            last_time=due,
            last_run="",
            last_reason=reason,
            skipped_count=status.skipped_count + is_skipped,
            last_missed_time=status.last_missed_time if is_skipped else due,
        )
        await self._schedules.update(
            "",
            name,
            lambda current: replace(current, status=status),
            expected=schedule.metadata.resource_version,
            companions=Companions(writes=await self._prepare_records(schedule, misses)),
        )
        _log_misses(schedule, misses)
        if is_skipped:
            _log.warning("a scheduled time has no run", schedule=name, time=due, why=reason)

    async def _prepare_records(
        self, schedule: Schedule, misses: Sequence[_Miss]
    ) -> tuple[Operation, ...]:
        """Return the writes of the failed runs that stand for missed times."""
        writes: list[Operation] = []
        for miss in misses:
            times = miss.time
            if miss.times > 1:
                bound = "at least " if miss.times >= _COUNTED_TIMES_MAX else ""
                times = f"{bound}{miss.times} times from {miss.time} on"
            reason = f"schedule {schedule.metadata.name} missed {times}: {miss.reason}"
            run = self._new_run(schedule, miss.time)
            writes += await self._runs.prepare_failure(schedule.spec.owner, run, reason)
        return tuple(writes)

    def _new_run(self, schedule: Schedule, scheduled_at: str) -> ScheduledRun:
        spec = schedule.spec
        return ScheduledRun(
            id=self._runs.new_id(),
            job=spec.job,
            arguments=spec.arguments,
            machines=spec.machines,
            schedule=schedule.metadata.name,
            scheduled_at=scheduled_at,
            is_alone=spec.overlap in ("queue", "replace"),
            notify=spec.notify,
            authors=spec.authors,
        )


def _log_misses(schedule: Schedule, misses: Sequence[_Miss]) -> None:
    for time, reason, times in misses:
        name = schedule.metadata.name
        _log.warning(
            "a scheduled time has no run", schedule=name, time=time, why=reason, times=times
        )


def _overlap_conflict(schedule: Schedule, unfinished: Sequence[Name]) -> str:
    """Return why a schedule's concurrency policy forbids another run now, or ""."""
    policy = schedule.spec.overlap
    if policy == "skip" and unfinished:
        return f"run {unfinished[0]} is unfinished"
    if policy == "queue" and len(unfinished) > _QUEUED_RUNS_MAX:
        return f"run {unfinished[-1]} waits already"
    return ""


def _with_misses(status: ScheduleStatus, misses: Sequence[_Miss]) -> ScheduleStatus:
    if not misses:
        return status
    return replace(
        status,
        missed_count=status.missed_count + sum(miss.times for miss in misses),
        last_missed_time=misses[-1].time,
        last_missed_reason=misses[-1].reason,
    )
