"""This server's in-memory queue of pending runs, derived from the watch cache of runs.

`RunQueue` tracks pending runs, backoff delays and taken concurrency slots, and wakes the long polls
of executors. `FairQueue` orders the runs.
"""

from __future__ import annotations

import asyncio
import heapq
import sys
from collections import Counter
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.dispatch.fair_queue import FairQueue, QueuePosition, RunConstraints
from decube.jobs.runs.dispatch.limits import (
    QUOTA_LIMIT,
    STORAGE_LIMIT,
    job_name_of,
    limit_of_slot,
    limits_without_slot,
)
from decube.jobs.runs.dispatch.long_poll import LongPoll, LongPolls
from decube.jobs.runs.dispatch.matching import labels_required_by
from decube.jobs.runs.storage import RUNS
from decube.jobs.types import PRIORITY_DEFAULT
from decube.kit.errors import Compacted
from decube.kit.tasks import cooperative_batches, wait_at_most
from decube.model.timestamps import rfc3339_micro
from decube.reconcile.informer import list_and_watch

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.jobs.quotas import JobQuota
    from decube.jobs.runs.dispatch.limits import CurrentLimits
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.reconcile.informer import EntryChange
    from decube.store.types import KeyValue

_SLOT_CONFLICT_DELAY_S: Final = 0.1
_SHORT_RUN: Final = timedelta(seconds=1)
"""Runs that finish within this time of their assignment are batched onto one executor."""
_SHORT_STREAK_MIN: Final = 20
"""So many in a row must be short, because a long job can also end early, as when it fails."""
_REQUEUE_BATCH_SIZE: Final = 500


class RunClaim(NamedTuple):
    """A run dequeued for assignment to an executor, with its reserved concurrency quota."""

    run_id: str
    slots: tuple[str, ...]


class RunQueue:
    """The in-memory scheduling queue of the cluster's pending runs, kept current by a watch."""

    def __init__(self, runs: Cache[RunSummary], limits: CurrentLimits, clock: Clock) -> None:
        self.runs = runs
        self.limits = limits
        self._clock = clock
        self._pending = FairQueue()
        self._delayed: list[tuple[str, str]] = []
        self._slots: set[str] = set()
        self._taken: Counter[str] = Counter()
        # Slots reserved for assignments in flight. Another server may still take them first.
        self._reserved: dict[str, str] = {}
        self._reserved_counts: Counter[str] = Counter()
        # The claims that lost a slot to another server, each with the end of its reservation.
        self._blocked: asyncio.Queue[tuple[float, RunClaim]] = asyncio.Queue()
        # For each limit, one bit for each slot that a search has found taken or reserved.
        self._skipped: dict[str, int] = {}
        self._sessions: Counter[str] = Counter()
        self._finish_events: dict[str, asyncio.Event] = {}
        self._short_streaks: Counter[str] = Counter()
        self._short_since = ""
        self._polls = LongPolls()
        self._delay_changed = asyncio.Event()
        # Jobs with runs that are queued under an outdated `max_running`.
        self._changed_jobs: set[str] = set()
        self._job_changed = asyncio.Event()
        self._is_requeued = asyncio.Event()
        self._is_requeued.set()
        self._is_rebuilt = asyncio.Event()
        self._is_rebuilt.set()

    def __len__(self) -> int:
        return len(self._pending)

    async def wait_until_requeued(self) -> None:
        """Wait until all runs are queued under their current limits. Call it just before `take`."""
        while not (self._is_rebuilt.is_set() and self._is_requeued.is_set()):
            await self._is_rebuilt.wait()
            await self._is_requeued.wait()

    def take(self, poll: LongPoll, count: int) -> list[RunClaim]:
        """Dequeue up to `count` runs for an executor. `release` those that are not assigned."""
        claims = []
        count = min(count, self._polls.share_of(poll, len(self._pending)))
        for run_id, position in self._pending.take(poll.labels, count, self._admit_or_park):
            limits = position.constraints.limits
            claims.append(RunClaim(run_id, self.reserve(run_id, dict(limits)) if limits else ()))
        return claims

    def reserve(self, run_id: str, limits: Mapping[str, int]) -> tuple[str, ...]:
        """Reserve room under a run's concurrency limits, bypassing the queue, until `release`."""
        slots = tuple(filter(None, (self._find_free_slot(*limit) for limit in limits.items())))
        self._reserved.update(dict.fromkeys(slots, run_id))
        self._reserved_counts.update(map(limit_of_slot, slots))
        return slots

    def release(self, claim: RunClaim, *, is_blocked: bool = False) -> None:
        """Free a dequeued run's slots, and return it to the head of its lane if it is pending.

        With `is_blocked`, another server took a slot first. The slots then stay reserved for a
        moment, or until the cache shows who has them, so that no other run tries the same ones.
        """
        if is_blocked:
            self._blocked.put_nowait((self._clock.monotonic_s() + _SLOT_CONFLICT_DELAY_S, claim))
        else:
            self.unreserve(claim)
        if (entry := self.runs.get(run_key(claim.run_id))) is not None:
            self._enqueue_if_pending(entry, is_first=True)

    def unreserve(self, claim: RunClaim) -> None:
        """Free a dequeued run's slots. Only its next change in the store queues it again."""
        for slot in claim.slots:
            if self._reserved.get(slot) == claim.run_id:
                self._end_reservation(slot)
                self._stop_skipping(slot)

    def is_full(self, limit: str, size: int) -> bool:
        """Return whether a concurrency limit is reached, so that no further run may start."""
        return self._taken[limit] >= size

    def active_runs(self, namespace: str) -> int:
        """Return how many runs of a namespace count toward its quota."""
        return self._taken[QUOTA_LIMIT + namespace]

    async def wait_until_finished(self, run_id: str) -> None:
        """Wait until a run has left the cache of unfinished runs."""
        if self.runs.get(run_key(run_id)) is not None:
            await self._finish_events.setdefault(run_id, asyncio.Event()).wait()

    def sessions(self) -> list[str]:
        """Return the ids of the executor sessions that have active runs."""
        self._sessions = +self._sessions
        return list(self._sessions)

    def forget(self) -> None:
        """Drop the counters of free limits, of sessions without runs, and of deleted jobs."""
        self._taken, self._sessions = +self._taken, +self._sessions
        for job in [job for job in self._short_streaks if not self.limits.has_job(job)]:
            del self._short_streaks[job]

    def join(self, poll: LongPoll) -> None:
        """Register a long poll, and end the previous poll of its session."""
        self._polls.join(poll)

    def mark_idle(self, poll: LongPoll) -> None:
        """Mark a long poll as waiting for runs. Call `take` afterwards, to miss no run."""
        self._polls.mark_idle(poll)

    def leave(self, poll: LongPoll) -> None:
        """Unregister a long poll, and wake another executor for runs that it did not take."""
        self._polls.leave(poll)
        self.wake_for_queued_runs()

    def wake_for_queued_runs(self) -> None:
        """Wake one matching executor per group of queued runs that concurrency limits allow."""
        if not self._polls.has_idle:
            return
        for group in self._pending.unparked():
            for constraints in group:
                if self._admit_or_park(constraints) and not self._polls.wake(constraints.labels):
                    break

    async def run(self) -> None:
        """Apply the changes of runs and of limits, and end backoff delays, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_runs())
            tasks.create_task(list_and_watch(self.limits.jobs, self._apply_job_changes))
            quotas = self.limits.quotas.cache
            tasks.create_task(
                list_and_watch(
                    quotas, self._apply_quota_changes, before_list=self._requeue_all_teams
                )
            )
            tasks.create_task(self._requeue_runs_of_changed_jobs())
            tasks.create_task(self._requeue_delayed_runs())
            tasks.create_task(self._unreserve_blocked_claims())

    async def _unreserve_blocked_claims(self) -> None:
        while True:
            due_s, claim = await self._blocked.get()
            await self._clock.sleep(due_s - self._clock.monotonic_s())
            self.unreserve(claim)
            self.wake_for_queued_runs()

    async def _watch_runs(self) -> None:
        loads = 0
        while True:
            await self.limits.jobs.wait_until_loaded()
            await self.limits.quotas.cache.wait_until_loaded()
            await self.runs.wait_until_loaded()
            await self.wait_until_requeued()
            # Writes that have overflowed the cache's history could do so again between batches.
            has_overflowed = loads == self.runs.loads
            loads, watch = self.runs.loads, self.runs.watch(self.runs.revision)
            await self._rebuild_queue(sys.maxsize if has_overflowed else _REQUEUE_BATCH_SIZE)
            try:
                async for changes in watch:
                    await self.wait_until_requeued()  # New runs would overtake older ones.
                    self._short_since = rfc3339_micro(self._clock.now() - _SHORT_RUN)
                    for change in changes:
                        self._apply_change(change.before, change.after)
                    # One executor is enough for many freed slots: `leave` wakes the next.
                    if any(
                        change.before and self.limits.held_by(change.before) for change in changes
                    ):
                        self.wake_for_queued_runs()
            except Compacted:
                continue

    def _apply_job_changes(self, changes: Iterable[EntryChange[int]]) -> None:
        for old, new in changes if self._pending else ():
            if (old and old.view) != (new and new.view) and (job := old or new):
                self._changed_jobs.add(job_name_of(job))
                self._pending.unpark(f"job/{job_name_of(job)}")
                self._is_requeued.clear()
                self._job_changed.set()

    def _apply_quota_changes(self, changes: Iterable[EntryChange[JobQuota]]) -> None:
        for change in changes if self._pending else ():
            old, new = (entry and (entry.view.runs_max, entry.view.is_full) for entry in change)
            if old != new and (quota := change[0] or change[1]):
                self._requeue_team_runs(self.runs.select("namespace", quota.view.namespace))

    def _requeue_all_teams(self) -> None:
        """Requeue after a reload of the quotas, which does not show those that were deleted."""
        self._requeue_team_runs(self.runs.entries() if self._pending else ())

    def _requeue_team_runs(self, entries: Iterable[Entry[RunSummary]]) -> None:
        for job in {entry.view.spec.job for entry in entries}:
            if namespace := namespace_of(job):
                self._changed_jobs.add(job)
                self._pending.unpark(QUOTA_LIMIT + namespace)
                self._pending.unpark(STORAGE_LIMIT + namespace)
                self._is_requeued.clear()
                self._job_changed.set()

    async def _requeue_runs_of_changed_jobs(self) -> None:
        """Requeue the runs of jobs whose limits have changed, keeping their order."""
        try:
            while await self._job_changed.wait():
                await self._is_rebuilt.wait()
                while self._changed_jobs:
                    entries = self.runs.select("job", self._changed_jobs.pop())
                    by_age = sorted(entries, key=lambda entry: entry.row.key)
                    async for batch in cooperative_batches(by_age, _REQUEUE_BATCH_SIZE):
                        for entry in batch:
                            if self._pending.remove(run_id_of(entry)):
                                self._enqueue_if_pending(entry)
                self._job_changed.clear()
                self._is_requeued.set()
        finally:
            self._is_requeued.set()

    async def _rebuild_queue(self, batch_size: int) -> None:
        """Count the active runs at once, for `reserve`, and queue the pending ones in batches."""
        self._pending, self._delayed, self._slots = FairQueue(), [], set()
        self._reserved.clear()
        self._reserved_counts.clear()
        self._taken.clear()
        self._skipped.clear()
        self._sessions.clear()
        pending = []
        for entry in sorted(self.runs.entries(), key=lambda entry: entry.row.key):
            if entry.view.status.state == "PENDING" and not entry.view.status.slots:
                pending.append(entry)
            else:
                self._apply_change(None, entry)
        for run_id in [
            run_id for run_id in self._finish_events if self.runs.get(run_key(run_id)) is None
        ]:
            self._finish_events.pop(run_id).set()
        self._is_rebuilt.clear()
        try:
            async for batch in cooperative_batches(pending, batch_size):
                for entry in batch:
                    self._enqueue_if_pending(entry)
        finally:
            self._is_rebuilt.set()

    def _apply_change(self, old: Entry[RunSummary] | None, new: Entry[RunSummary] | None) -> None:
        for slot in old.view.status.slots if old is not None else ():
            self._slots.discard(slot)
            self._stop_skipping(slot)
            self._taken[limit_of_slot(slot)] -= 1
            self._pending.unpark(limit_of_slot(slot))
        for entry, delta in ((old, -1), (new, 1)):
            if entry is not None and entry.view.status.state in ("ASSIGNED", "RUNNING"):
                self._sessions[entry.view.status.session] += delta
            for limit in () if entry is None else limits_without_slot(entry.view):
                self._taken[limit] += delta
                self._pending.unpark(limit)
        if new is None:
            if old is not None:
                run_id = run_id_of(old)
                self._pending.remove(run_id)
                self._record_duration(old.view)
                if finished := self._finish_events.pop(run_id, None):
                    finished.set()
        else:
            for slot in new.view.status.slots:
                self._taken[limit_of_slot(slot)] += 1
                self._slots.add(slot)
                self._end_reservation(slot)
            self._enqueue_if_pending(new)
            if new.view.status.cancelled_by:
                self._polls.wake_session(new.view.status.session)

    def _enqueue_if_pending(self, entry: Entry[RunSummary], *, is_first: bool = False) -> None:
        """Queue a pending run, or delay it until its `not_before`; dequeue any other."""
        run_id, spec, status = run_id_of(entry), entry.view.spec, entry.view.status
        if status.state != "PENDING" or status.is_in_doubt or spec.is_workflow:
            self._pending.remove(run_id)
            return
        if status.not_before and status.not_before > rfc3339_micro(self._clock.now()):
            self._delay_run(status.not_before, run_id)
            return
        required = labels_required_by(spec)
        labels = tuple(sorted(required.items()))
        constraints = RunConstraints(labels, tuple(sorted(self.limits.of(entry).items())))
        position = QueuePosition(constraints, spec.priority, spec.user)
        if namespace := namespace_of(spec.job):
            # A team takes its turns as one user, and its priorities only order its own runs.
            own = constraints._replace(rank=-spec.priority)
            position = QueuePosition(own, PRIORITY_DEFAULT, f"namespace {namespace}")
        self._pending.add(run_id, position, is_first=is_first or status.attempt > 0)
        self._polls.wake(labels, is_short=self._short_streaks[spec.job] >= _SHORT_STREAK_MIN)

    def _record_duration(self, run: RunSummary) -> None:
        """Count how many runs of a job in a row have finished quickly."""
        if run.status.assigned_at > self._short_since:
            self._short_streaks[run.spec.job] += 1
        else:
            del self._short_streaks[run.spec.job]

    def _delay_run(self, until: str, run_id: str) -> None:
        heapq.heappush(self._delayed, (until, run_id))
        self._delay_changed.set()

    def _admit_or_park(self, constraints: RunConstraints) -> bool:
        """Return whether all limits have a free slot, or else park the runs at a full one."""
        for limit, size in constraints.limits:
            if not self._find_free_slot(limit, size):
                self._pending.park(constraints, limit)
                return False
        return True

    def _find_free_slot(self, limit: str, size: int) -> str:
        """Return the name of a free slot of a concurrency limit, or "" if it is full."""
        # After a change of `max_running`, active runs can have no slot, or one beyond the limit.
        # Counted against `size`, a run that was queued during a raise would starve.
        if 0 < self.limits.max_running(limit) <= self._taken[limit] + self._reserved_counts[limit]:
            return ""
        while True:
            skipped = self._skipped.get(limit, 0)
            index = (~skipped & (skipped + 1)).bit_length() - 1  # of the lowest zero bit
            if index >= size:
                return ""
            if (slot := f"{limit}/{index}") not in self._slots and slot not in self._reserved:
                return slot
            self._skipped[limit] = skipped | (1 << index)

    def _end_reservation(self, slot: str) -> None:
        if self._reserved.pop(slot, None):
            limit = limit_of_slot(slot)
            self._pending.unpark(limit)
            self._reserved_counts[limit] -= 1
            if not self._reserved_counts[limit]:
                del self._reserved_counts[limit]

    def _stop_skipping(self, slot: str) -> None:
        limit, _, index = slot.rpartition("/")
        if limit in self._skipped:
            self._skipped[limit] &= ~(1 << int(index))
            if not self._skipped[limit]:
                del self._skipped[limit]

    async def _requeue_delayed_runs(self) -> None:
        """Requeue delayed runs when their time has come."""
        while True:
            self._delay_changed.clear()
            now = self._clock.now()
            while self._delayed and self._delayed[0][0] <= rfc3339_micro(now):
                _, run_id = heapq.heappop(self._delayed)
                entry = self.runs.get(run_key(run_id))
                if entry is not None:
                    self._enqueue_if_pending(entry)
            pause_s = None
            if self._delayed:
                pause_s = (datetime.fromisoformat(self._delayed[0][0]) - now).total_seconds()
            await wait_at_most(self._delay_changed.wait(), pause_s)


def run_key(run_id: str) -> bytes:
    """Return the store key of an unfinished run."""
    return f"{RUNS.root}{run_id}".encode()


def run_id_of(entry: Entry[RunSummary]) -> str:
    """Return the run id of a cache entry."""
    return entry.row.key[len(RUNS.root) :].decode()


def cached_row(runs: Cache[RunSummary], run_id: str) -> KeyValue | None:
    """Return the cached key-value pair of an unfinished run, or None."""
    entry = runs.get(run_key(run_id))
    return None if entry is None else entry.row
