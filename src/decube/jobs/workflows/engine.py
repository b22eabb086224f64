"""Drives the runs of workflows: reads each one when it has news, plans, and writes the plan.

The dispatcher's cache of unfinished runs only says when to look, and which children are still
active. The run itself is read from the store, and the write compares its revision, so a stale
cache or a former leader can delay a step but never start it twice.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.runs.dispatch.limits import job_name_of, limit_of_slot
from decube.jobs.runs.dispatch.matching import labels_required_by
from decube.jobs.runs.dispatch.queue import RunClaim, cached_row, run_id_of, run_key
from decube.jobs.runs.states import cancel, give_up_pending, is_finished
from decube.jobs.runs.storage import RunUpdate
from decube.jobs.runs.types import Run
from decube.jobs.workflows.audit import ENGINE_USER
from decube.jobs.workflows.backlog import WorkflowBacklog
from decube.jobs.workflows.plan import Plan, Snapshot, active_children, plan, plan_weight
from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unavailable
from decube.kit.offload import offload
from decube.kit.tasks import run_all
from decube.reconcile.informer import list_and_watch
from decube.reconcile.loop import ReconcileLoop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from datetime import datetime

    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.storage import RunStorage
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.cache_storage import Entry
    from decube.reconcile.informer import EntryChange

    AdmitSteps = Callable[[Run, Sequence[Run], datetime], Awaitable[Sequence[Run]]]

_WORKERS: Final = 8
_RETRIES: Final = BackoffPolicy(initial_s=0.1, max_s=5.0)
_LEADER_POLL_S: Final = 1.0
_LIMIT_POLL_S: Final = 5.0
"""Covers room under a concurrency limit that no event announces: an unused reservation."""
_CONFLICT_DELAY_S: Final = 0.05
_RESYNC_INTERVAL_S: Final = 60.0
"""Covers what the cache does not report: children that ended while it was listed again."""


async def _admit_all(_parent: Run, children: Sequence[Run], _now: datetime) -> Sequence[Run]:
    return children


class WorkflowEngine:
    """Starts the steps of workflows and records their results, while this server is the leader.

    `admit_steps` makes the checks that need I/O, and returns the runs that fail them as failed.
    """

    def __init__(
        self,
        storage: RunStorage,
        dispatcher: Dispatcher,
        clock: Clock,
        is_leader: Callable[[], bool],
        new_id: Callable[[], Name],
    ) -> None:
        self._storage = storage
        self._dispatcher = dispatcher
        self._runs = dispatcher.runs
        self._queue = dispatcher.queue
        self._sessions = dispatcher.sessions
        self._clock = clock
        self._is_leader = is_leader
        self._new_id = new_id
        self.admit_steps: AdmitSteps = _admit_all
        self._loop: ReconcileLoop[str] = ReconcileLoop(
            "workflows", self._reconcile, workers=_WORKERS, retries=_RETRIES, clock=clock
        )
        # The workflows that wait for room under a concurrency limit, and for the leadership.
        self._backlog = WorkflowBacklog(self._loop.add)
        self._deferred: set[str] = set()

    async def run(self) -> None:
        """Drive workflows until cancelled."""
        await self._sessions.cache.wait_until_loaded()
        await self._dispatcher.known.cache.wait_until_loaded()
        await self._queue.limits.jobs.wait_until_loaded()
        runs = list_and_watch(self._runs, self._enqueue)
        jobs = list_and_watch(self._queue.limits.jobs, self._enqueue_for_jobs)
        await run_all(runs, jobs, self._loop.run(), self._enqueue_deferred())

    def awaiting_approval(self) -> dict[str, int]:
        """Return the number of steps that await approval, by job."""
        return Counter(
            entry.view.spec.job
            for entry in self._runs.select("state", "RUNNING")
            for step in entry.view.status.steps
            if step.state == "AWAITING_APPROVAL"
        )

    def _enqueue(self, changes: Iterable[EntryChange[RunSummary]]) -> None:
        freed: set[str] = set()
        for old, new in changes:
            if new is not None and new.view.spec.is_workflow:
                self._loop.add(run_id_of(new))
            if old is not None and new is None and old.view.spec.parent:
                self._loop.add(old.view.spec.parent)
            if old is not None and new is None and old.view.spec.is_workflow:
                self._backlog.remove(run_id_of(old))
                self._deferred.discard(run_id_of(old))
            if old is not None and (new is None or new.view.status.state == "PENDING"):
                freed.update(self._queue.limits.held_by(old))
        if freed:
            self._backlog.wake_heads(freed)

    def _enqueue_for_jobs(self, changes: Iterable[EntryChange[int]]) -> None:
        self._backlog.wake_heads({f"job/{job_name_of(new)}" for _, new in changes if new})

    async def _enqueue_deferred(self) -> None:
        """Wake the workflows that had news while another server was the leader."""
        while True:
            await self._clock.sleep(_LEADER_POLL_S)
            if self._deferred and self._is_leader():
                deferred, self._deferred = sorted(self._deferred), set()
                for run_id in deferred:
                    self._loop.add(run_id)

    async def _reconcile(self, run_id: str) -> float | None:
        entry, is_leader = self._runs.get(run_key(run_id)), self._is_leader()
        if entry is not None and is_leader and _may_start(entry.view):
            return await self._start_or_wait(run_id, entry)
        self._backlog.remove(run_id)
        if entry is None:
            return None
        if not is_leader:
            self._deferred.add(run_id)
            return None
        if entry.view.status.state == "PENDING":
            return None
        try:
            return await self._advance(run_id, None)
        except Conflict:
            return _CONFLICT_DELAY_S

    async def _start_or_wait(self, run_id: str, entry: Entry[RunSummary]) -> float | None:
        limits, priority = self._queue.limits.of(entry), entry.view.spec.priority
        if self._backlog.give_way(run_id, priority, limits):
            return None
        # Reserving before the first await keeps the order in which workflows were woken.
        claim = RunClaim(run_id, self._queue.reserve(run_id, limits))
        reserved = set(map(limit_of_slot, claim.slots))
        if full := [(name, size) for name, size in limits.items() if name not in reserved]:
            self._queue.release(claim)
            is_head = self._backlog.add(run_id, priority, full)
            return _LIMIT_POLL_S if is_head else None
        self._backlog.remove(run_id)
        try:
            requeue_after_s = await self._advance(run_id, claim.slots)
        except Conflict:
            if not limits:
                return _CONFLICT_DELAY_S
            # It keeps its room while the cache catches up, and then its turn in the backlog.
            await self._clock.sleep(_CONFLICT_DELAY_S)
            self._backlog.add(run_id, priority, list(limits.items()))
            requeue_after_s = None
        finally:
            self._queue.release(claim)
        # Its slots may be free again. After an error, the next workflow would only fail too.
        self._backlog.wake_heads(limits)
        return requeue_after_s

    async def _advance(self, run_id: str, slots: tuple[str, ...] | None) -> float | None:
        """Plan and write once, and return when to look again. A pending run takes `slots`.

        Raises `Conflict` if the run has changed, or if another run has one of the slots.
        """
        try:
            run = await self._storage.get(run_id)
        except NotFound:
            return None
        is_pending = run.status.state == "PENDING"
        if is_finished(run) or (is_pending and run.status.is_in_doubt):
            return None
        current = run
        if is_pending:
            if slots is None:
                return _LIMIT_POLL_S  # the store went back in time, and the cache has not yet
            current = replace(run, status=replace(run.status, slots=slots))
        snapshot = await self._take_snapshot(run)
        try:
            planned = await offload(
                plan_weight(run, snapshot), plan, current, snapshot, self._new_id
            )
            stored = await self._write(run, planned)
        except (Invalid, LookupError, ValueError) as error:
            await self._report_failure(run_id, error)
            raise
        await self._stop_children(planned, snapshot.now)
        if slots:  # Otherwise the next workflow tries the same slots, and loses its turn.
            await self._dispatcher.wait_until_cached(stored)
        if is_finished(planned.run):
            return None
        return min(planned.requeue_after_s or _RESYNC_INTERVAL_S, _RESYNC_INTERVAL_S)

    async def _take_snapshot(self, run: Run) -> Snapshot:
        active = active_children(run)
        uncached = [child for child in active if self._runs.get(run_key(child)) is None]
        ended: dict[str, Run | None] = {}
        for child_id, child in zip(uncached, await self._storage.get_all(uncached), strict=True):
            if isinstance(child, NotFound):
                ended[child_id] = None
            elif isinstance(child, Run) and is_finished(child):
                ended[child_id] = child
        unservable = {child: self._unservable_reason(child) for child in active}
        started = frozenset(filter(self._has_started, active))
        offers, absent = self._sessions.offers(), self._dispatcher.known.absent_offers()
        return Snapshot(ended, offers, unservable, self._clock.now(), started, absent)

    def _has_started(self, run_id: str) -> bool:
        if (entry := self._runs.get(run_key(run_id))) is None:
            return False
        return entry.view.status.state != "PENDING" or entry.view.status.attempt > 0

    def _unservable_reason(self, run_id: str) -> str:
        """Return why the machine to which a pending run is bound cannot take it, or ""."""
        entry = self._runs.get(run_key(run_id))
        if entry is None or not entry.view.spec.executor:
            return ""
        spec, status = entry.view.spec, entry.view.status
        if status.state != "PENDING" or status.is_in_doubt:
            return ""
        required = labels_required_by(spec)
        return self._sessions.no_executor_reason(required)

    async def _write(self, run: Run, planned: Plan) -> Run:
        """Store a plan, and return the stored run. Raises `Conflict` if the run has changed."""
        if planned.run is run:
            return run
        run_id = run.metadata.name

        def apply(stored: Run) -> Run:
            if stored.metadata.resource_version != run.metadata.resource_version:
                raise Conflict(f"run {run_id} has changed")
            return planned.run

        children = await self.admit_steps(run, planned.children, self._clock.now())
        update = RunUpdate(run_id, apply, tuple(children))
        return await self._storage.update(update, cached_row(self._runs, run_id))

    async def _stop_children(self, planned: Plan, now: datetime) -> None:
        parent = planned.run.status
        user = parent.cancelled_by or ENGINE_USER.name  # the latter at the time limit
        cancellation = partial(cancel, user=user, now=now, is_forced=parent.is_aborted)
        updates = {child: RunUpdate(child, cancellation) for child in planned.cancellations}
        for child, reason in planned.expirations.items():
            expiration = partial(give_up_pending, reason=reason, now=now)
            updates.setdefault(child, RunUpdate(child, expiration))
        results = await self._storage.update_all([(update, None) for update in updates.values()])
        for result in results:
            if isinstance(result, Unavailable):
                raise result

    async def _report_failure(self, run_id: str, error: Exception) -> None:
        """Show in a run's reason that it cannot be advanced; it is tried again."""
        cause = error.message if isinstance(error, DecubeError) else type(error).__name__
        reason = f"the server cannot advance it: {cause}"

        def apply(run: Run) -> Run:
            is_known = run.status.reason == reason
            return run if is_known else replace(run, status=replace(run.status, reason=reason))

        with suppress(DecubeError):
            await self._storage.update(RunUpdate(run_id, apply))


def _may_start(run: RunSummary) -> bool:
    return run.status.state == "PENDING" and not run.status.is_in_doubt
