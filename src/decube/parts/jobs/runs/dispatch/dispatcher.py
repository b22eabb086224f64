"""What executors ask of a server: sessions, work, and what became of it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError, Unavailable
from decube.model.names import Name
from decube.objects.cache import Cache
from decube.parts.jobs.protocol import Session, Verdicts, Work
from decube.parts.jobs.runs.dispatch.assigner import Assigner
from decube.parts.jobs.runs.dispatch.long_poll import Waiter
from decube.parts.jobs.runs.dispatch.pending_reasons import explained
from decube.parts.jobs.runs.dispatch.queue import (
    Queue,
    blocked_jobs_of,
    decode_summary,
    id_of,
    key_of,
    row_of,
    schedules_of,
    sessions_of,
)
from decube.parts.jobs.runs.dispatch.rollback import Reconciler
from decube.parts.jobs.runs.states import (
    Stale,
    is_finished,
    left,
    lost,
    reported,
    returned,
    unblocked,
)
from decube.parts.jobs.runs.storage import RUNS, Change
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.kit.clock import Clock
    from decube.model.metadata import ResourceVersion
    from decube.objects.cache_entries import Entry
    from decube.parts.jobs.protocol import (
        AttemptId,
        Registration,
        Report,
        Reports,
        Verdict,
        WorkRequest,
    )
    from decube.parts.jobs.runs.dispatch.assigner import Environment
    from decube.parts.jobs.runs.dispatch.queue import RunSummary
    from decube.parts.jobs.runs.dispatch.sessions import Executor, Sessions
    from decube.parts.jobs.runs.storage import RunRows
    from decube.parts.jobs.runs.types import Run

_WAIT_SHARE: Final = 0.6
"""Requests wait for this share of the lease at most, so that they renew the session in time."""
_PROGRESS_S_MAX: Final = 5.0
_log = structlog.get_logger("decube.jobs")


def _are_refused(results: Sequence[Run | DecubeError]) -> list[bool]:
    """Return which attempts belong to others. Raises `Unavailable` if that is not known."""
    for result in results:
        if isinstance(result, Unavailable):
            raise result
    return [isinstance(result, DecubeError) for result in results]


async def _allowed() -> None:
    """Let an executor continue, as without access control."""


class Dispatcher:
    """Assigns runs and takes reports.

    `environment` returns what a run's job gets, and `server` is the name of this server.
    """

    def __init__(
        self,
        rows: RunRows,
        sessions: Sessions,
        environment: Environment,
        clock: Clock,
        server: str,
    ) -> None:
        self._server = server
        self.runs: Cache[RunSummary] = Cache(
            rows.store,
            RUNS.scope(),
            view=decode_summary,
            indexes={
                "session": sessions_of,
                "schedule": schedules_of,
                "blocked": blocked_jobs_of,
            },
        )
        self.queue = Queue(self.runs, clock)
        self._rows = rows
        self.sessions = sessions
        self._assigner = Assigner(rows, self.queue, environment, clock, server)
        self.reconciler = Reconciler(rows, self.queue, clock, server)
        self._clock = clock
        # When the runs of each session that a rollback has ended count as lost.
        self._lost_at_s: dict[str, float] = {}

    async def run(self) -> None:
        """Follow runs and executors until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.runs.run())
            tasks.create_task(self.sessions.cache.run())
            tasks.create_task(self.queue.run())

    def executors(self) -> list[tuple[Executor, int]]:
        """Return the connected executors by name, each with the number of its runs."""
        return [
            (entry.view, sum(1 for _ in self.runs.select("session", entry.view.status.session)))
            for entry in sorted(self.sessions.cache.entries(), key=lambda entry: entry.row.key)
        ]

    def explained(self, run: Run) -> Run:
        """Return a run that waits with the reason for that."""
        if not self.sessions.cache.revision:  # the server has just started
            return run
        executors = (one.view.metadata.labels for one in self.sessions.cache.entries())
        return explained(run, executors, self.queue.is_full, self._clock.now())

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> list[Name]:
        """Return the unfinished runs of a schedule, with all that were queued up to a version.

        The oldest is the first.
        """
        # An old etcd reports progress only every 10 minutes.
        with suppress(TimeoutError):
            async with asyncio.timeout(_PROGRESS_S_MAX):
                await self.runs.wait_until_loaded()
                await self.runs.wait_until(Revision(seen))
        known = sorted(Name(id_of(entry)) for entry in self.runs.select("schedule", schedule))
        # This server's copy can still have runs that have just finished.
        return await self._rows.unfinished(known)

    async def wait_until_finished(self, run_id: str, seconds: float) -> None:
        """Return when a run has finished, or after some seconds.

        Raises `Invalid` and `NotFound`.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                if self.runs.get(key_of(run_id)) is None:
                    run = await self._rows.get(run_id)
                    if is_finished(run):
                        return
                    # The run is newer than this server's copy, or the server has just started.
                    await self.runs.wait_until_loaded()
                    await self.runs.wait_until(Revision(run.metadata.resource_version))
                await self.queue.wait_until_finished(run_id)

    async def register(self, name: str, registration: Registration) -> Session:
        """Begin a session. The executor keeps the attempts that still belong to it."""
        executor = await self.sessions.open(name, registration)
        session = executor.status.session
        await self.reconciler.reconcile(executor, registration)
        stop = await self._resume(name, session, registration.resumed)
        if executor.status.is_resuming:
            await self.sessions.resumed(executor)
        lease_s = executor.status.lease_seconds
        return Session(session, lease_s, stop, takes_reports=True)

    async def _resume(
        self, name: str, session: str, resumed: Sequence[AttemptId]
    ) -> tuple[AttemptId, ...]:
        """Return the attempts that belong to others now."""
        latest: dict[str, int] = {}
        for one in resumed:
            latest[one.run] = max(one.attempt, latest.get(one.run, 0))

        def resume(run: Run) -> Run:
            status = run.status
            if status.executor != name or status.attempt != latest[run.metadata.name]:
                raise Stale("it belongs to another attempt")
            return returned(run, session)

        results = await self._rows.change_all([(Change(run, resume), None) for run in latest])
        refused = dict(zip(latest, _are_refused(results), strict=True))
        return tuple(one for one in resumed if refused[one.run] or one.attempt != latest[one.run])

    async def work(
        self, name: str, request: WorkRequest, recheck: Callable[[], Awaitable[None]] = _allowed
    ) -> Work:
        """Return runs to start and to stop; wait if there are none.

        `recheck` raises if the executor's token ended while it waited. Raises `Conflict` if the
        session is over.
        """
        executor = await self.sessions.renew(name, request.session)
        verdicts = await self._verdicts(name, request.session, request.reports)
        free = min(request.free, executor.spec.capacity)
        waiter = Waiter(executor.metadata.labels, request.session, free)
        wait_s_max = executor.status.lease_seconds * _WAIT_SHARE
        if "stale" in verdicts:
            wait_s_max = 0.0
        until_s = self._clock.monotonic_s() + min(request.wait_seconds, wait_s_max)
        self.queue.join(waiter)
        try:
            while not waiter.is_replaced:
                self.queue.rest(waiter)
                assignments = [*await self._assigner.repeated(request.session)]
                if free > len(assignments):
                    picks = self.queue.take(waiter, free - len(assignments))
                    assignments += await self._assigner.assign(executor, picks)
                stops = tuple(self._assigner.stops(request.session))
                left_s = until_s - self._clock.monotonic_s()
                if assignments or stops or left_s <= 0:
                    return Work(tuple(assignments), stops, verdicts)
                with suppress(TimeoutError):
                    async with asyncio.timeout(left_s):
                        await waiter.woken.wait()
                await recheck()
            return Work(verdicts=verdicts)
        finally:
            self.queue.leave(waiter)

    async def report(self, name: str, request: Reports) -> Verdicts:
        """Store what became of attempts. Raises `Conflict` if the session is over."""
        await self.sessions.renew(name, request.session)
        return Verdicts(await self._verdicts(name, request.session, request.reports))

    async def _verdicts(
        self, name: str, session: str, reports: Sequence[Report]
    ) -> tuple[Verdict, ...]:
        if not reports:
            return ()
        # A later report about an attempt has all that an earlier one has.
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
        """Apply reports; return which ones are stale."""
        now = self._clock.now()
        changes = [
            (
                Change(
                    one.run,
                    partial(reported, report=one, session=session, now=now, server=self._server),
                ),
                row_of(self.runs, one.run),
            )
            for one in reports
        ]
        results = await self._rows.change_all(changes)
        return _are_refused(results)

    async def end(self, name: str, session: str) -> None:
        """End the session of an executor that stops in order. Raises `Conflict` if it is over."""
        await self.sessions.renew(name, session)
        change = partial(left, session=session, now=self._clock.now())
        await self._change_held(list(self.runs.select("session", session)), change)
        await self.sessions.end(name, session)

    async def unblock(self, job: str) -> None:
        """Let the runs of a job try again that wait for something, such as a secret."""
        await self._change_held(list(self.runs.select("blocked", job)), unblocked)

    async def end_lost(self) -> None:
        """Apply the policies of runs whose executors are lost. Only for the leader."""
        sessions = self.queue.sessions()
        self._lost_at_s = {key: self._lost_at_s[key] for key in self._lost_at_s.keys() & sessions}
        for session in sessions:
            held = list(self.runs.select("session", session))
            if not held or self.sessions.find(session) is not None:
                continue
            if any(run.view.status.is_restored for run in held) and self._may_return(session):
                continue
            name = held[0].view.status.executor
            if not await self.sessions.is_lost(name, session):
                continue
            change = partial(
                lost, session=session, now=self._clock.now(), reason=f"executor {name} was lost"
            )
            await self._change_held(held, change)
            _log.warning("an executor was lost", executor=name, runs=len(held))

    def _may_return(self, session: str) -> bool:
        """Return whether the executor of a session that a rollback ended still has time."""
        now_s = self._clock.monotonic_s()
        return now_s < self._lost_at_s.setdefault(session, now_s + self.sessions.lease_s)

    async def _change_held(
        self, held: Sequence[Entry[RunSummary]], change: Callable[[Run], Run]
    ) -> None:
        await self._rows.change_all([(Change(id_of(one), change), one.row) for one in held])

    def forget(self) -> None:
        """Forget what was kept about runs and sessions that have ended."""
        self._assigner.forget()
        self.sessions.forget_ended()
