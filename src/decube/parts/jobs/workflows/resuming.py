"""Decides what a retry from the failed step reuses of the earlier run. No I/O.

The new run has the current definition, so a user can correct the step that failed. A result is
reused only if the step would do the same again: its definition is unchanged, and so are the results
of all steps that it needs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.parts.jobs.definitions.steps import ancestors_of, jobs_named_by, task_of_step
from decube.parts.jobs.file_names import selects
from decube.parts.jobs.runs.types import StepRun, StepStatus
from decube.parts.jobs.types import InputFile
from decube.parts.jobs.workflows.conditions import is_satisfied
from decube.parts.jobs.workflows.inputs import used_products

if TYPE_CHECKING:
    from decube.parts.jobs.runs.types import Run, RunSpec
    from decube.parts.jobs.types import Step

_APPROVED_FIELDS: Final = ("steps", "step_jobs", "task", "arguments")


def resume_from_failure(earlier: Run, run: Run) -> Run:
    """Return the new run of a workflow with the results that it reuses of an earlier one."""
    results = {status.name: status for status in earlier.status.steps}
    rolled_back = _rolled_back_steps(earlier)
    statuses: dict[str, StepStatus] = {}
    for step in run.spec.steps:
        result = results.get(step.name)
        statuses[step.name] = StepStatus(step.name)
        if result is None or not _is_unchanged(step, earlier.spec, run.spec):
            continue
        if result.decided_by and _was_vetoed(earlier):
            continue
        if not all(statuses[need].finished_at for need in step.needs):
            continue
        is_done = result.state == "SKIPPED" or (
            is_satisfied(step, result) and result.state != "CANCELLED"
        )
        if is_done and step.name not in rolled_back:
            origin = result.reused_from or earlier.metadata.name
            statuses[step.name] = replace(result, reused_from=origin)
        elif step.fan_out is not None:
            # All machines stay listed, so that the retry cannot succeed without one of them.
            is_intact = not _has_later_step_run(earlier, step.name)
            runs = tuple(
                entry
                if is_intact and entry.state == "SUCCEEDED"
                else StepRun(executor=entry.executor)
                for entry in result.runs
            )
            statuses[step.name] = StepStatus(step.name, runs=runs)
    return replace(run, status=replace(run.status, steps=tuple(statuses.values())))


def reused_files(run: Run) -> dict[str, InputFile]:
    """Return one file of each reused step whose files the remaining steps of a retry take."""
    statuses = {status.name: status for status in run.status.steps}
    remaining = (step for step in run.spec.steps if not statuses[step.name].finished_at)
    return {
        taken.step: InputFile(file.name, file, entry.id)
        for step in remaining
        for taken in step.inputs
        if taken.file
        for entry in statuses[taken.step].runs
        for file in entry.files
        if selects(taken.file, file.name)
    }


def _was_vetoed(run: Run) -> bool:
    """Return whether somebody other than its requester cancelled a run: its approvals are void."""
    return run.status.cancelled_by not in ("", run.spec.user)


def _is_unchanged(step: Step, old: RunSpec, new: RunSpec) -> bool:
    if step.approval is not None:
        # The approver has agreed to what follows, too.
        return all(getattr(old, field) == getattr(new, field) for field in _APPROVED_FIELDS)
    return step in old.steps and _meaning_of(step, old) == _meaning_of(step, new)


def _meaning_of(step: Step, spec: RunSpec) -> object:
    """Return what the rest of a workflow's definition adds to a step."""
    return (
        task_of_step(step, spec.task, spec.step_jobs),
        jobs_named_by((step,), spec.step_jobs),
        used_products(step.name, spec.steps),
    )


def _has_later_step_run(run: Run, name: str) -> bool:
    """Return whether a step ran after `name`. It may have undone the work of that one."""
    ancestors = ancestors_of(run.spec.steps)
    return any(status.runs and name in ancestors[status.name] for status in run.status.steps)


def _rolled_back_steps(run: Run) -> set[str]:
    """Return the steps on whose machines a rollback ran, after a failure that is not tolerated."""
    steps = {step.name: step for step in run.spec.steps}
    results = {status.name: status for status in run.status.steps}
    return {
        step.fan_out.machines_of
        for step in run.spec.steps
        if step.when == "failure"
        and step.fan_out is not None
        and results.get(step.name, StepStatus(step.name)).runs
        and not all(is_satisfied(steps[need], results[need]) for need in step.needs)
    }
