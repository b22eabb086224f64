"""Reconciles runs with what their executors know, after a rollback of the store.

A restore or a promotion ends all sessions (`jobs.recovery`). Each executor then registers
again, and lists its active attempts and its latest results:

* A run in doubt gets the result, or adopts the attempt that is still running. Before that, it gets
  the outputs and files of that attempt.
* A running job whose run the store lost gets a new record, so that it continues and counts toward
  the concurrency limits of its job.

An executor's word counts only for runs that it could have been given. A run that no executor knows
ends as LOST, or awaits an operator's decision if it was pending.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.jobs.runs.dispatch.matching import grant_for, is_match, required_labels
from decube.jobs.runs.dispatch.queue import RunClaim, RunQueue
from decube.jobs.runs.dispatch.sessions import offered_labels
from decube.jobs.runs.ids import created_at, validate_run_id
from decube.jobs.runs.states import adopt, can_be_adopted, mark_in_doubt, replay_result
from decube.jobs.runs.storage import RunStorage, RunUpdate, SlotTaken
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import Task
from decube.kit.errors import Corrupt, Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.model.recovery import TIMELINE_KEY, Timeline, read_timeline
from decube.model.timestamps import rfc3339
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.jobs.protocol import Artifacts, AttemptId, Registration, Report
    from decube.jobs.runs.dispatch.sessions import Executor
    from decube.kit.clock import Clock

    LimitsOf = Callable[[str], Awaitable[dict[str, int]]]
    RestoreArtifacts = Callable[[str, Artifacts], Awaitable[None]]

_CLOCK_SKEW: Final = timedelta(minutes=1)
_log = structlog.get_logger("decube.jobs")


async def no_limits(_job: str) -> dict[str, int]:
    """Return an empty set of concurrency limits for any job; used as a default."""
    return {}


class RollbackReconciler:
    """Repairs runs left uncertain by a store rollback, from what reconnecting executors report."""

    def __init__(self, storage: RunStorage, queue: RunQueue, clock: Clock, server: str) -> None:
        self.limits_of: LimitsOf = no_limits
        self.restore_artifacts: RestoreArtifacts | None = None
        self._storage = storage
        self._queue = queue
        self._clock = clock
        self._server = server

    async def reconcile(self, executor: Executor, registration: Registration) -> None:
        """Repair the runs left uncertain by a store rollback that a reconnecting executor knows."""
        if not registration.resumed and not registration.results:
            return
        rows = (await self._storage.store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
        try:
            timeline = read_timeline(rows[0].value) if rows else Timeline()
        except Corrupt as error:
            _log.error("runs in doubt stay so", error=error.message)
            return
        if not timeline.rolled_back_at:
            return
        registration = await self._without_foreign_runs(executor, registration)
        await self._restore_all_artifacts(registration)
        replay = partial(
            replay_result,
            executor=executor.metadata.name,
            now=self._clock.now(),
            # Async replication can lose the notification too, and those are sent at least once.
            is_notified=timeline.cause == "restore",
        )
        latest = {report.run: report for report in registration.results}
        await self._storage.update_all(
            [
                (RunUpdate(run, partial(replay, report=report)), None)
                for run, report in latest.items()
            ]
        )
        for attempt in sorted(registration.resumed, key=lambda attempt: -attempt.attempt):
            run = await self._find_or_recreate_run(attempt, registration, timeline)
            if run is not None and can_be_adopted(run, attempt.attempt):
                await self._adopt_attempt(run, attempt, executor)

    async def _without_foreign_runs(
        self, executor: Executor, registration: Registration
    ) -> Registration:
        """Drop the attempts that an executor cannot have: it would get their inputs and results."""
        attempts: tuple[AttemptId | Report, ...] = (*registration.resumed, *registration.results)
        unfinished = await self._storage.unfinished([*{Name(entry.run) for entry in attempts}])
        runs = dict(zip(unfinished, await self._storage.get_all(unfinished), strict=True))

        def is_own(entry: AttemptId | Report) -> bool:
            run = runs.get(Name(entry.run))
            return not isinstance(run, Run) or _may_have(executor, run, entry.attempt)

        offered = offered_labels(executor)

        return replace(
            registration,
            resumed=tuple(filter(is_own, registration.resumed)),
            results=tuple(filter(is_own, registration.results)),
            jobs={
                run: job
                for run, job in registration.jobs.items()
                if is_match(grant_for(job), offered)
            },
        )

    async def _restore_all_artifacts(self, registration: Registration) -> None:
        """Give runs in doubt the outputs and files of the attempts that they are about to get."""
        if self.restore_artifacts is None:
            return
        known = {(report.run, report.attempt) for report in registration.results}
        known |= {(attempt.run, attempt.attempt) for attempt in registration.resumed}
        given = registration.artifacts
        claimed = [Name(run_id) for run_id in given if (run_id, given[run_id].attempt) in known]
        for run_id in await self._storage.unfinished(claimed):
            await self.restore_artifacts(run_id, given[run_id])

    async def _find_or_recreate_run(
        self, attempt: AttemptId, registration: Registration, timeline: Timeline
    ) -> Run | None:
        """Return the run of an attempt, recreating its record if the rollback lost it."""
        try:
            return await self._storage.get(attempt.run)
        except Invalid, Corrupt:
            return None
        except NotFound:
            job, created = registration.jobs.get(attempt.run), created_at(attempt.run)
        if job is None or created > datetime.fromisoformat(timeline.rolled_back_at) + _CLOCK_SKEW:
            return None
        # Its parameters are lost, so it can never start again.
        task = Task(on_lost="fail", timeout_seconds=0)
        spec = RunSpec(job=job, task=task, limits=await self.limits_of(job), is_recreated=True)
        metadata = ObjectMeta(
            name=validate_run_id(attempt.run), creation_timestamp=rfc3339(created)
        )
        run = mark_in_doubt(Run(metadata, spec), timeline.cause)
        await self._storage.create(run)
        return run

    async def _adopt_attempt(self, run: Run, attempt: AttemptId, executor: Executor) -> None:
        """Record that an executor still runs an attempt, even beyond its concurrency limits."""
        slots = run.status.slots or self._queue.reserve(attempt.run, run.spec.limits)
        transition = partial(
            adopt,
            attempt=attempt.attempt,
            executor=executor.metadata.name,
            session=executor.status.session,
            server=self._server,
            now=self._clock.now(),
        )
        try:
            await self._storage.update(RunUpdate(attempt.run, partial(transition, slots=slots)))
        except SlotTaken:
            self._queue.release(RunClaim(attempt.run, slots))
            await self._storage.update(RunUpdate(attempt.run, partial(transition, slots=())))
        except BaseException:
            self._queue.release(RunClaim(attempt.run, slots))
            raise
        _log.info("a run in doubt continues", run=attempt.run, executor=executor.metadata.name)


def _may_have(executor: Executor, run: Run, attempt: int) -> bool:
    """Return whether an attempt was assigned to an executor, or could have been."""
    spec, status = run.spec, run.status
    if status.executor and attempt == status.attempt:
        return status.executor == executor.metadata.name
    required = required_labels(spec.task.requires, spec.executor, ()) | grant_for(spec.job)
    return not spec.is_workflow and is_match(required, offered_labels(executor))
