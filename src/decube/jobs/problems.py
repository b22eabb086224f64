"""The problems of jobs: missed schedules, failed runs and notifications, and stuck runs.

Everything is read from the store or from caches that each server has, so all servers agree. Runs
of one job with the same trouble are one problem.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.jobs.namespaces import namespace_of, qualify, short_name
from decube.jobs.notifications.failures import DeliveryFailure, list_failures
from decube.jobs.runs.dispatch.matching import labels_required_by
from decube.jobs.runs.history import RunQuery
from decube.jobs.runs.states import awaits_decision
from decube.jobs.schedules.types import next_times
from decube.kit.errors import Corrupt, Denied
from decube.kit.tasks import cooperative_batches
from decube.model.problems import PACKAGE_REPLACED, Problem
from decube.model.runs import FAILED_RUN_STATES
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping

    from decube.access.users import User
    from decube.jobs.api.services import JobServices
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.runs.types import Run
    from decube.jobs.schedules.types import Schedule
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.store.types import KeyValue

_RECENT: Final = timedelta(days=1)
_PENDING_GRACE: Final = timedelta(minutes=1)
"""Executors reconnect within this time after a restart."""
_SUMMARIES_PER_YIELD: Final = 1000
_RUNS_PER_YIELD: Final = 100
_FAILED_PAGES_MAX: Final = 10
_FAILURE_REASONS: Final = {"FAILED": "Failed", "TIMED_OUT": "TimedOut", "LOST": "Lost"}


class JobProblems:
    """Reads schedules and runs, and applies the rules below to them."""

    def __init__(self, services: JobServices, storage: RunStorage, clock: Clock) -> None:
        self._services = services
        self._storage = storage
        self._clock = clock

    async def of_schedules(self) -> list[Problem]:
        """Return the problems of all schedules."""
        schedules, now = await self._all_schedules(), self._clock.now()
        orphaned = find_orphaned_schedules(schedules, self._services.owners.of_schedule, now)
        return [*find_missed_schedules(schedules, now), *[problem async for problem in orphaned]]

    async def _all_schedules(self) -> list[Schedule]:
        return [schedule async for schedule in self._services.schedules.scan()]

    async def of_runs(self) -> list[Problem]:
        """Return the problems of unfinished runs, and the failures within a day."""
        dispatcher, now = self._services.dispatcher, self._clock.now()
        failed = [run for state in FAILED_RUN_STATES for run in await self._recent_runs(state, now)]
        failed = await self._without_missed_times(failed)
        await dispatcher.runs.wait_until_loaded()
        await dispatcher.sessions.cache.wait_until_loaded()
        paused = await dispatcher.sessions.pause.problems()
        reason_of = dispatcher.sessions.no_executor_reason
        waiting: list[Problem | None] = []
        candidates = await find_candidates(dispatcher.runs)
        async for rows in cooperative_batches(candidates, _RUNS_PER_YIELD):
            runs = filter(None, map(self._storage.decode_or_report, rows))
            waiting += (find_waiting_run(run, reason_of, now) for run in runs)
        undelivered = map(_delivery_problem, await list_failures(self._storage.store, now))
        return [*paused, *filter(None, waiting), *find_failed_runs(failed, now), *undelivered]

    async def of_executors(self) -> list[Problem]:
        """Return a warning for each executor whose package was replaced on disk."""
        sessions = self._services.dispatcher.sessions.cache
        await sessions.wait_until_loaded()
        return [
            Problem(
                kind="Executor",
                resource="executors",
                name=entry.view.metadata.name,
                severity="warning",
                reason=PACKAGE_REPLACED,
                message="DeCube's package was replaced while it ran, so its later jobs can fail",
                next_step="restart it once `decube executor list` shows that it runs no job",
            )
            for entry in sessions.entries()
            if entry.view.status.is_package_replaced
        ]

    async def _without_missed_times(self, runs: list[Run]) -> list[Run]:
        """Leave out the runs that record the missed times of a schedule which is a problem too."""
        if not any(run.spec.schedule and not run.status.started_at for run in runs):
            return runs
        missed = find_missed_schedules(await self._all_schedules(), self._clock.now())
        reported = {qualify(problem.namespace, problem.name) for problem in missed}
        return [run for run in runs if run.status.started_at or run.spec.schedule not in reported]

    async def _recent_runs(self, state: str, now: datetime) -> list[Run]:
        """Return the newest runs in a state, up to the first page that ends with an old one."""
        runs: list[Run] = []
        before = ""
        for _ in range(_FAILED_PAGES_MAX):
            page = await self._services.history.list(RunQuery(state=state, before=before))
            runs += page.runs
            before = page.before
            if not before or not page.runs or not _is_recent(runs[-1].status.finished_at, now):
                break
        return runs


async def find_candidates(runs: Cache[RunSummary]) -> Iterable[KeyValue]:
    """Return the runs that may be stuck. Of similar pending ones, the oldest stands for all."""
    rows: dict[object, KeyValue] = {}
    async for batch in cooperative_batches(runs.entries(), _SUMMARIES_PER_YIELD):
        for entry in batch:
            spec, status = entry.view.spec, entry.view.status
            key: object
            if status.is_in_doubt or (spec.is_workflow and status.state == "RUNNING"):
                key = entry.row.key
            elif status.state == "PENDING" and not spec.is_workflow:
                key = (spec.job, spec.executor, status.is_blocked, *spec.task.requires.items())
            else:
                continue
            if key not in rows or entry.row.key < rows[key].key:
                rows[key] = entry.row
    return rows.values()


def find_missed_schedules(schedules: Iterable[Schedule], now: datetime) -> Iterator[Problem]:
    """Yield an error if a schedule missed its last time, a warning for another one within a day."""
    for schedule in schedules:
        name, status = schedule.metadata.name, schedule.status
        missed = status.last_missed_time
        is_last = missed == status.last_time
        if missed and not schedule.spec.is_paused and (is_last or _is_recent(missed, now)):
            yield Problem(
                kind="Schedule",
                resource="schedules",
                name=short_name(name),
                namespace=namespace_of(name),
                severity="error" if is_last else "warning",
                reason="Missed",
                message=f"{status.missed_count} missed, most recently: {status.last_missed_reason}",
                next_step=f"`decube jobs schedule describe {name}` shows its times",
                since=missed,
            )


async def find_orphaned_schedules(
    schedules: Iterable[Schedule], owner_of: Callable[[Schedule], Awaitable[User]], now: datetime
) -> AsyncIterator[Problem]:
    """Yield a warning for each schedule that will miss its next time because of its owner."""
    for schedule in schedules:
        name, source = schedule.metadata.name, schedule.spec.manager
        command = f"sources update {source}" if source else f"schedule resume {name}"
        try:
            await owner_of(schedule)
        except (Denied, Corrupt) as error:
            if next_times(schedule, now, 1):
                yield Problem(
                    kind="Schedule",
                    resource="schedules",
                    name=short_name(name),
                    namespace=namespace_of(name),
                    severity="warning",
                    reason="OwnerDenied",
                    message=f"starts no runs: {error.message}",
                    next_step=f"remove it, or own it with `decube jobs {command}`",
                )


def find_failed_runs(runs: Iterable[Run], now: datetime) -> Iterator[Problem]:
    """Yield the latest failure of each job within a day, with the number of the others."""
    by_job: dict[str, list[Run]] = defaultdict(list)
    for run in runs:
        # A workflow stands for its steps.
        is_covered = run.spec.parent or awaits_decision(run)
        if not is_covered and _is_recent(run.status.finished_at, now):
            by_job[run.spec.job].append(run)
    for failed in by_job.values():
        run = max(failed, key=lambda candidate: candidate.status.finished_at)
        status = run.status
        code = f"exit code {'unknown' if status.exit_code is None else status.exit_code}"
        cause = f"{code}; {status.reason}" if run.spec.is_recreated else status.reason or code
        others = f"; {len(failed) - 1} more failed within a day" if len(failed) > 1 else ""
        yield _problem_of(run)(
            severity="error",
            reason=_FAILURE_REASONS[status.state],
            message=cause + others,
            next_step=f"`decube jobs logs {run.metadata.name}` shows its output",
            since=_in_seconds(status.finished_at),
        )


def find_waiting_run(
    run: Run, no_executor_reason: Callable[[Mapping[str, str]], str], now: datetime
) -> Problem | None:
    """Return why an unfinished run waits for a person or a machine."""
    spec, status = run.spec, run.status
    warning = partial(
        _problem_of(run),
        severity="warning",
        next_step=f"`decube jobs status {run.metadata.name}` shows what it needs",
    )
    if awaits_decision(run):
        return warning(reason="InDoubt", message=status.reason)
    if status.state == "PENDING":
        created = run.metadata.creation_timestamp
        if status.is_blocked:
            return warning(reason="Blocked", message=status.reason, since=created)
        required = labels_required_by(spec)
        cause = no_executor_reason(required)
        is_stuck = cause and now - datetime.fromisoformat(created) > _PENDING_GRACE
        return warning(reason="NoExecutor", message=cause, since=created) if is_stuck else None
    for step in status.steps:
        waits = partial(warning, message=f"step {step.name} {step.reason}")
        if step.state == "AWAITING_APPROVAL":
            return waits(reason="AwaitingApproval", since=_in_seconds(step.started_at))
        if step.state == "WAITING" and step.waiting_since:
            return waits(reason="AwaitingMachines", since=_in_seconds(step.waiting_since))
    # What remains as the reason of a running workflow is an error of the engine.
    is_stalled = spec.is_workflow and status.reason
    return warning(reason="Stalled", message=status.reason) if is_stalled else None


def _delivery_problem(failure: DeliveryFailure) -> Problem:
    outcome = "is being retried" if failure.is_retried else "was dropped"
    return Problem(
        kind="Run",
        resource="runs",
        name=failure.run,
        namespace=namespace_of(failure.job),
        title=short_name(failure.job),
        severity="warning",
        reason="NotificationFailed",
        message=f"its {failure.type} notification {outcome}: {failure.reason}",
        next_step="check the receiver, the job's `notify` and the settings `notifications`",
        since=rfc3339(failure.failed_at),
    )


def _problem_of(run: Run) -> partial[Problem]:
    return partial(
        Problem,
        kind="Run",
        resource="runs",
        name=run.metadata.name,
        namespace=namespace_of(run.spec.job),
        title=short_name(run.spec.job),
    )


def _is_recent(timestamp: str, now: datetime) -> bool:
    """Return whether a time is within the last day. A lost run that is unfinished has none."""
    return not timestamp or now - datetime.fromisoformat(timestamp) < _RECENT


def _in_seconds(timestamp: str) -> str:
    return timestamp and rfc3339(datetime.fromisoformat(timestamp))
