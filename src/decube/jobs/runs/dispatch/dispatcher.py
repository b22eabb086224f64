"""The server side of the executor protocol: registration, long polls and status reports.

Every server dispatches, from its own watch cache of unfinished runs; transactions in the store
decide races. Only the leader handles lost executors.
"""

from __future__ import annotations

import asyncio
from contextlib import nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.jobs.namespaces import namespace_of
from decube.jobs.protocol import Session, Verdicts, Work
from decube.jobs.quotas import JobQuotas
from decube.jobs.runs.dispatch.assigner import RunAssigner
from decube.jobs.runs.dispatch.known_executors import KnownExecutors
from decube.jobs.runs.dispatch.labels import LabelPolicy
from decube.jobs.runs.dispatch.limits import CurrentLimits
from decube.jobs.runs.dispatch.long_poll import LongPoll
from decube.jobs.runs.dispatch.matching import can_execute, grant_for, is_match
from decube.jobs.runs.dispatch.pending_reasons import with_pending_reason
from decube.jobs.runs.dispatch.queue import RunQueue, cached_row, run_id_of, run_key
from decube.jobs.runs.dispatch.rollback import RollbackReconciler
from decube.jobs.runs.dispatch.sessions import offered_labels
from decube.jobs.runs.dispatch.summary import (
    blocked_jobs_of,
    decode_summary,
    jobs_of,
    namespaces_of,
    needs_of,
    parents_of,
    schedules_of,
    sessions_of,
    states_of,
)
from decube.jobs.runs.states import (
    StaleAttempt,
    apply_executor_lost,
    apply_executor_shutdown,
    apply_report,
    is_finished,
    resume,
    unblock,
)
from decube.jobs.runs.storage import RUNS, RunStorage, RunUpdate
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import wait_at_most
from decube.model.names import Name
from decube.model.namespace_grants import serves
from decube.objects.cache import Cache
from decube.store.revisions import read_current_revision
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from contextlib import AbstractContextManager

    from decube.access.users import ExecutorLabels
    from decube.jobs.protocol import AttemptId, Registration, Report, Reports, Verdict, WorkRequest
    from decube.jobs.runs.dispatch.environment import Environment
    from decube.jobs.runs.dispatch.sessions import Executor, ExecutorSessions
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.types import Run
    from decube.kit.clock import Clock
    from decube.model.metadata import ResourceVersion
    from decube.objects.cache_storage import Entry
    from decube.store.types import KeyValue

_LONG_POLL_LEASE_FRACTION: Final = 0.6
"""A long poll is also the heartbeat, so it waits at most this fraction of the lease."""
_CACHE_SYNC_S_MAX: Final = 5.0
_CHEAP_SCAN_RUNS_MAX: Final = 500
"""So many runs take one read of the store, which needs no wait for the cache."""
_ASSIGNMENTS_PER_POLL_MAX: Final = 1000
"""Of new assignments. An executor with more capacity polls again at once."""
_log = structlog.get_logger("decube.jobs")


def _which_attempts_are_stale(results: Sequence[Run | DecubeError]) -> list[bool]:
    """Return for each run update whether its attempt was superseded. Raises `Unavailable`."""
    for result in results:
        if isinstance(result, Unavailable):
            raise result
    return [isinstance(result, DecubeError) for result in results]


async def _skip_reauthorization() -> None:
    """Skip the re-authorization of a long poll."""


class Dispatcher:
    """Hands pending runs to polling executors, and applies their status reports.

    `environments` is called once for each batch of runs. `server` is this server's `node.id`.
    """

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        storage: RunStorage,
        sessions: ExecutorSessions,
        environments: Callable[[], Environment],
        clock: Clock,
        server: str,
        *,
        quotas: JobQuotas | None = None,
    ) -> None:
        self._server = server
        self.runs: Cache[RunSummary] = Cache(
            storage.store,
            RUNS.scope(),
            view=decode_summary,
            indexes={
                "session": sessions_of,
                "schedule": schedules_of,
                "job": jobs_of,
                "namespace": namespaces_of,
                "blocked": blocked_jobs_of,
                "needs": needs_of,
                "parent": parents_of,
                "state": states_of,
            },
        )
        limits = CurrentLimits(storage.store, self.runs, quotas or JobQuotas(storage.store, clock))
        self.queue = RunQueue(self.runs, limits, clock)
        self._storage = storage
        self.sessions = sessions
        self.known = KnownExecutors(storage.store, sessions)
        self.labels = LabelPolicy(storage.store)
        self.assigner = RunAssigner(storage, self.queue, environments, clock, server)
        self.reconciler = RollbackReconciler(storage, self.queue, clock, server)
        self._clock = clock
        # For each session that a rollback ended: when its runs count as lost.
        self._lost_at_s: dict[str, float] = {}

    async def run(self) -> None:
        """Keep the caches of runs, jobs and executors, and the queue, current until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.runs.run())
            tasks.create_task(self.queue.limits.jobs.run())
            tasks.create_task(self.queue.limits.quotas.cache.run())
            tasks.create_task(self.sessions.cache.run())
            tasks.create_task(self.known.cache.run())
            tasks.create_task(self.sessions.pause.cache.run())
            tasks.create_task(self.labels.cache.run())
            tasks.create_task(self.queue.run())

    def executors(self) -> list[tuple[Executor, int]]:
        """Return the connected executors sorted by name, each with its number of active runs."""
        return [
            (entry.view, sum(1 for _ in self.runs.select("session", entry.view.status.session)))
            for entry in sorted(self.sessions.cache.entries(), key=lambda entry: entry.row.key)
        ]

    def with_pending_reason(self, run: Run) -> Run:
        """Return a run with `status.reason` saying why it is still pending, if it is."""
        if not self.sessions.cache.revision:  # the server has just started
            return run
        reason_of = self.sessions.no_executor_reason
        entry = self.runs.get(run_key(run.metadata.name))
        limits = run.spec.limits if entry is None else self.queue.limits.of(entry)
        full = (limit for limit in limits.items() if self.queue.is_full(*limit))
        return with_pending_reason(run, reason_of, next(full, None), self._clock.now())

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> list[Name]:
        """Return the ids of a schedule's unfinished runs, oldest first.

        The result includes every run that was queued up to the resource version `seen`.
        """
        await self._sync_cache(Revision(seen))
        cached = sorted(Name(run_id_of(entry)) for entry in self.runs.select("schedule", schedule))
        # The cache can still hold runs that have just finished.
        return await self._storage.unfinished(cached)

    async def rows_in_state(self, state: str, revision: Revision) -> list[KeyValue] | None:
        """Return the unfinished runs in a state, as of `revision` or later; None to scan them."""
        is_selective = state != "PENDING" and len(self.runs) > _CHEAP_SCAN_RUNS_MAX
        if is_selective and await self._sync_cache(revision):
            return [entry.row for entry in self.runs.select("state", state)]
        return None

    async def wait_until_cached(self, run: Run) -> None:
        """Wait briefly until the cache has this version of a run."""
        with suppress(DecubeError):
            await self._sync_cache(Revision(run.metadata.resource_version))

    async def _sync_cache(self, revision: Revision) -> bool:
        """Wait for the cache of runs, and return whether it has reached a revision in time."""
        # An old etcd reports progress only every 10 minutes.
        with suppress(TimeoutError):
            async with asyncio.timeout(_CACHE_SYNC_S_MAX):
                await self.runs.wait_until_loaded()
                await self.runs.wait_until(revision)
                return True
        return False

    async def wait_until_finished(self, run_id: str, seconds: float) -> None:
        """Wait until a run has finished, or for at most `seconds`.

        Raises `Invalid` and `NotFound`.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                if self.runs.get(run_key(run_id)) is None:
                    run = await self._storage.get(run_id)
                    if is_finished(run):
                        return
                    # The run is newer than the cache, or the server has just started.
                    await self.runs.wait_until_loaded()
                    await self.runs.wait_until(Revision(run.metadata.resource_version))
                await self.queue.wait_until_finished(run_id)

    async def register(
        self,
        name: str,
        registration: Registration,
        *,
        granted: ExecutorLabels = (),
        stops_jobs: bool = True,
    ) -> Session:
        """Open a session for an executor, and move its still valid attempts to that session.

        An executor that never stops its jobs, such as Octavius', needs no time for that. Raises
        `Denied` for a reserved label that is not `granted`. If that would end running jobs, the
        executor only loses the label.
        """
        await self.labels.cache.wait_until_loaded()
        if not registration.resumed:
            self.labels.authorize(name, registration.labels, granted)
        labels = self.labels.admitted(registration.labels, granted)
        self.labels.require_isolation(name, labels, registration.features)
        registration = replace(registration, labels=labels)
        ttl_s = self.sessions.ttl_s
        lease_s = self.sessions.lease_s if stops_jobs else ttl_s
        executor = await self.sessions.open(name, registration, lease_s)
        session = executor.status.session
        await self.known.remember(executor)
        await self.reconciler.reconcile(executor, registration)
        stop = await self._resume_attempts(executor, registration.resumed)
        if executor.status.is_resuming:
            await self.sessions.resumed(executor)
        return Session(session, lease_s, stop, takes_reports=True, ttl_seconds=ttl_s)

    async def _resume_attempts(
        self, executor: Executor, resumed: Sequence[AttemptId]
    ) -> tuple[AttemptId, ...]:
        """Move an executor's attempts to its new session, and return those that it must stop."""
        name, session = executor.metadata.name, executor.status.session
        latest: dict[str, int] = {}
        for attempt in resumed:
            latest[attempt.run] = max(attempt.attempt, latest.get(attempt.run, 0))

        def resume_latest(run: Run) -> Run:
            status = run.status
            if status.executor != name or status.attempt != latest[run.metadata.name]:
                raise StaleAttempt("it belongs to another attempt")
            if not serves(executor.metadata.labels, namespace_of(run.spec.job)):
                raise StaleAttempt("the executor's token no longer grants its namespace")
            return resume(run, session)

        results = await self._storage.update_all(
            [(RunUpdate(run, resume_latest), None) for run in latest]
        )
        is_stale = dict(zip(latest, _which_attempts_are_stale(results), strict=True))
        return tuple(
            attempt
            for attempt in resumed
            if is_stale[attempt.run] or attempt.attempt != latest[attempt.run]
        )

    async def work(
        self,
        name: str,
        request: WorkRequest,
        recheck: Callable[[], Awaitable[None]] = _skip_reauthorization,
        on_shutdown: Callable[[Callable[[], None]], AbstractContextManager[object]] = nullcontext,
        granted: ExecutorLabels = (),
    ) -> Work:
        """Serve an executor's long poll: wait for attempts to start or to stop, and return them.

        `recheck` raises if the executor's credentials were revoked during the wait. `on_shutdown`
        registers the callback that ends the wait. `granted` are the labels of this request's token.
        Raises `Conflict` if the session has expired.
        """
        executor = await self.sessions.renew(name, request.session)
        verdicts = await self._apply_reports(name, request.session, request.reports)
        await self.labels.cache.wait_until_loaded()
        labels = self.labels.admitted(executor.metadata.labels, granted)
        self.labels.require_isolation(name, labels, executor.spec.features)
        if labels != executor.metadata.labels:
            executor = await self.sessions.relabel(executor, labels)
        if request.is_package_replaced != executor.status.is_package_replaced:
            await self.sessions.mark_package(executor, is_replaced=request.is_package_replaced)
        await self.known.remember(executor)
        free = min(request.free, executor.spec.capacity, _ASSIGNMENTS_PER_POLL_MAX)
        poll = LongPoll(offered_labels(executor), request.session, free)
        wait_s_max = executor.status.lease_seconds * _LONG_POLL_LEASE_FRACTION
        if "stale" in verdicts:
            wait_s_max = 0.0
        deadline_s = self._clock.monotonic_s() + min(request.wait_seconds, wait_s_max)
        self.queue.join(poll)
        try:
            with on_shutdown(poll.end):
                while not poll.is_ended and self.labels.admitted(labels, granted) == labels:
                    self.queue.mark_idle(poll)
                    assignments = [
                        assignment
                        for assignment in await self.assigner.unacknowledged(request.session)
                        if can_execute(poll.labels, assignment.task)
                        and is_match(
                            assignment.task.requires | grant_for(assignment.job), poll.labels
                        )
                    ]
                    await self.queue.wait_until_requeued()
                    if free > len(assignments) and not poll.is_ended:
                        claims = self.queue.take(poll, free - len(assignments))
                        assignments += await self.assigner.assign(executor, claims)
                    stops = tuple(self.assigner.stops(request.session))
                    remaining_s = deadline_s - self._clock.monotonic_s()
                    if assignments or stops or remaining_s <= 0:
                        return Work(tuple(assignments), stops, verdicts)
                    await wait_at_most(poll.woken.wait(), remaining_s)
                    await recheck()
            return Work(verdicts=verdicts)
        finally:
            self.queue.leave(poll)

    async def report(self, name: str, request: Reports) -> Verdicts:
        """Apply an executor's status reports. Raises `Conflict` if its session has expired."""
        await self.sessions.renew(name, request.session)
        return Verdicts(await self._apply_reports(name, request.session, request.reports))

    async def _apply_reports(
        self, name: str, session: str, reports: Sequence[Report]
    ) -> tuple[Verdict, ...]:
        if not reports:
            return ()
        # The latest report on an attempt supersedes the earlier ones.
        latest = {(report.run, report.attempt): report for report in reports}
        is_stale = dict(
            zip(latest, await self._store_reports(session, list(latest.values())), strict=True)
        )
        if any(is_stale.values()):
            # After a rollback of the store the executor must register again, not stop its job.
            await self.sessions.read(name, session)
        return tuple(
            "stale" if is_stale[report.run, report.attempt] else "accepted" for report in reports
        )

    async def _store_reports(self, session: str, reports: Sequence[Report]) -> list[bool]:
        """Store status reports on runs; return for each whether its attempt was superseded."""
        now = self._clock.now()
        updates = [
            (
                RunUpdate(
                    report.run,
                    partial(
                        apply_report, report=report, session=session, now=now, server=self._server
                    ),
                ),
                cached_row(self.runs, report.run),
            )
            for report in reports
        ]
        results = await self._storage.update_all(updates)
        return _which_attempts_are_stale(results)

    async def end(self, name: str, session: str) -> None:
        """Close the session of an executor that shuts down. Raises `Conflict` if it expired."""
        await self.sessions.renew(name, session)
        # A run that was assigned a moment ago must not be left behind, to count as lost later.
        await self._sync_cache(await read_current_revision(self._storage.store))
        transition = partial(apply_executor_shutdown, session=session, now=self._clock.now())
        await self._update_runs(list(self.runs.select("session", session)), transition)
        await self.sessions.end(name, session)

    async def unblock(self, job: str) -> None:
        """Retry the runs of a job that are blocked on a prerequisite, such as a secret."""
        await self._update_runs(list(self.runs.select("blocked", job)), unblock)

    async def handle_lost_executors(self) -> None:
        """Requeue, fail or keep the runs of executors whose sessions expired. Leader only."""
        sessions = self.queue.sessions()
        self._lost_at_s = {key: self._lost_at_s[key] for key in self._lost_at_s.keys() & sessions}
        for session in sessions:
            entries = list(self.runs.select("session", session))
            if not entries or self.sessions.find(session) is not None:
                continue
            if any(run.view.status.is_restored for run in entries) and self._may_reconnect(session):
                continue
            name = entries[0].view.status.executor
            if not await self.sessions.is_lost(name, session):
                continue
            transition = partial(self._apply_executor_lost, session=session)
            runs = await self._update_runs(entries, transition)
            if lost := sum(run.status.state not in ("ASSIGNED", "RUNNING") for run in runs):
                _log.warning("an executor was lost", executor=name, runs=lost)

    def _apply_executor_lost(self, run: Run, session: str) -> Run:
        # The cache of sessions can see a rollback before the cache of runs does.
        if run.status.is_restored and self._may_reconnect(session):
            return run
        reason = f"executor {run.status.executor} was lost"
        return apply_executor_lost(run, session, self._clock.now(), reason)

    def _may_reconnect(self, session: str) -> bool:
        """Return whether an executor still has time to reconnect after a store rollback."""
        now_s = self._clock.monotonic_s()
        return now_s < self._lost_at_s.setdefault(session, now_s + self.sessions.lease_s)

    async def _update_runs(
        self, entries: Sequence[Entry[RunSummary]], transition: Callable[[Run], Run]
    ) -> list[Run]:
        """Apply a transition to runs, and return those for which it has not failed."""
        results = await self._storage.update_all(
            [(RunUpdate(run_id_of(entry), transition), entry.row) for entry in entries]
        )
        return [result for result in results if not isinstance(result, DecubeError)]

    def forget(self) -> None:
        """Drop the in-memory state of finished runs, deleted jobs and expired sessions."""
        self.queue.forget()
        self.assigner.forget()
        self.sessions.forget_ended()
