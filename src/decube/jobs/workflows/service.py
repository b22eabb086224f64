"""The user-facing operations on the runs of workflows: read the steps, decide, and retry."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import structlog

from decube.jobs.runs.states import awaits_decision, is_finished
from decube.jobs.runs.storage import RunUpdate
from decube.jobs.runs.types import Run
from decube.jobs.workflows.approvals import decide, decision_weight
from decube.jobs.workflows.engine import WorkflowEngine
from decube.jobs.workflows.plan import active_children
from decube.jobs.workflows.resuming import resume_from_failure, reused_files
from decube.jobs.workflows.retry_plan import plan_retry
from decube.jobs.workflows.views import step_views_of
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.kit.offload import offload
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.users import User
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.service import RunService
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.workflows.approvals import Decision
    from decube.jobs.workflows.retry_plan import PlannedStep
    from decube.jobs.workflows.views import StepView
    from decube.kit.clock import Clock

_log = structlog.get_logger("decube.jobs")


class WorkflowService:
    """Reads the steps of runs, records approvals, and retries runs. `engine` executes the steps.

    `file_size` finds a stored file by its run and SHA-256, or raises `NotFound`.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        storage: RunStorage,
        runs: RunService,
        dispatcher: Dispatcher,
        clock: Clock,
        *,
        is_leader: Callable[[], bool],
        file_size: Callable[[str, str], Awaitable[int]],
    ) -> None:
        self._storage = storage
        self._runs = runs
        self._dispatcher = dispatcher
        self._clock = clock
        self._file_size = file_size
        self.engine = WorkflowEngine(storage, dispatcher, clock, is_leader, runs.new_id)

    async def steps_of(self, run: Run) -> list[StepView]:
        """Return the steps of a run, with the current state of those that are active."""
        children = map(self._dispatcher.with_pending_reason, await self._active_children(run))
        return step_views_of(run, {child.metadata.name: child for child in children})

    async def decide(self, run_id: str, decision: Decision) -> Run:
        """Approve or reject a step. Raises `Invalid`, `NotFound`, `Denied` and `Conflict`."""
        run = await self._runs.get(run_id)
        transition = partial(decide, decision=decision, now=self._clock.now())
        # A trial compiles the patterns, and rejects invalid values, outside of the event loop.
        await offload(decision_weight(run, decision), transition, run)
        run = await self._storage.update(RunUpdate(run_id, transition))
        event = "a step was approved" if decision.is_approved else "a step was rejected"
        _log.info(event, run=run_id, job=run.spec.job, step=decision.step, user=decision.user.name)
        return run

    async def get_retryable(
        self, run_id: str, user: User, *, is_from_failed: bool = False, is_from_step: bool = False
    ) -> Run:
        """Read a run for its retry. Raises `Invalid`, `NotFound`, `Denied` and `Conflict`."""
        is_resumed = is_from_failed or is_from_step
        run = await self._runs.get_for_retry(run_id, user, takes_results=is_resumed)
        if is_resumed and not run.spec.is_workflow and not run.spec.parent:
            field = "from_step" if is_from_step else "from_failed"
            raise Invalid(f"run {run_id} has no steps: retry all of it", field=field)
        if is_from_failed and not is_from_step and run.status.state == "SUCCEEDED":
            raise Conflict(f"run {run_id} has succeeded, so no step is left: retry all of it")
        for child in await self._children_in_doubt(run):
            if not is_finished(child) and not awaits_decision(child):
                raise Conflict(
                    f"step {child.spec.step} of run {run_id} may still be running: wait for its "
                    "end, or cancel the run"
                )
        await self._runs.require_retryable(run)
        return run

    async def retry(
        self,
        run_id: str,
        user: User,
        *,
        is_from_failed: bool = False,
        from_step: str = "",
        idempotency_key: str = "",
    ) -> Run:
        """Queue a run again; a workflow optionally without the steps that have succeeded.

        With `from_step`, that step and those after it run too. Repeating an `idempotency_key`
        returns the first retry. Raises like `get_retryable` and `RunService.queue`.
        """
        run = await self.get_retryable(
            run_id, user, is_from_failed=is_from_failed, is_from_step=bool(from_step)
        )
        if first := await self._runs.find_by_key(user, run.spec.job, idempotency_key):
            if first.spec.retry_of != run_id:
                raise Conflict(
                    f"run {first.metadata.name} has the same idempotency key, and is no retry of "
                    f"run {run_id}"
                )
            return first
        children = await self._children_in_doubt(run)
        draft = await self._runs.build_retry(run, user, idempotency_key)
        if is_from_failed or from_step:
            draft = await self._resume(from_step, run, draft)
        queued = await self._runs.queue_retry(run, draft, user)
        for child in children:
            await self._runs.cancel(child.metadata.name, user)
        return queued

    async def plan_retry(
        self, run_id: str, user: User, *, is_from_failed: bool = False, from_step: str = ""
    ) -> list[PlannedStep]:
        """Return what `retry` would do with each step. Raises like it."""
        run = await self.get_retryable(
            run_id, user, is_from_failed=is_from_failed, is_from_step=bool(from_step)
        )
        draft = await self._runs.build_retry(run, user)
        if is_from_failed or from_step:
            draft = await self._resume(from_step, run, draft)
        return plan_retry(run, draft)

    async def _children_in_doubt(self, run: Run) -> list[Run]:
        return await self._active_children(run) if awaits_decision(run) else []

    async def _resume(self, from_step: str, earlier: Run, run: Run) -> Run:
        """Return a retry with the results that it reuses. Raises `Conflict` if files are gone."""
        resumed = resume_from_failure(earlier, run, self._clock.now(), from_step)
        run_id = earlier.metadata.name
        for step, entry in reused_files(resumed).items():
            try:
                await self._file_size(entry.run, entry.file.sha256)
            except NotFound as error:
                raise Conflict(
                    f"later steps need the file {quoted(entry.path)} of step {step}, which has "
                    "expired, or is on a server that is gone",
                    hint=f"`decube jobs retry {run_id}` runs all steps again",
                ) from error
        return resumed

    async def _active_children(self, run: Run) -> list[Run]:
        children = await self._storage.get_all(active_children(run))
        return [child for child in children if isinstance(child, Run)]
