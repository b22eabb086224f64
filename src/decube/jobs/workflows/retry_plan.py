"""Says what a retry of a workflow would reuse, and which successes it would repeat. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.jobs.runs.types import StepStatus

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Step


class PlannedStep(msgspec.Struct, frozen=True, kw_only=True):
    """A step of a retry. Unless it `is_reused`, it runs if its needs and conditions allow.

    `has_succeeded` is about the earlier run. Of the items or machines that have succeeded there,
    the `repeated` ones can run again, and the `kept` ones do not. A step that `is_workflow` starts
    with the first of its own steps. An approval that `is_reused` is requested again if it has
    expired, or if another retry has used it.
    """

    name: str
    is_approval: bool
    is_workflow: bool
    is_reused: bool
    has_succeeded: bool
    repeated: list[str]
    kept: list[str]


def plan_retry(earlier: Run, retry: Run) -> list[PlannedStep]:
    """Compare a run with the new one that a retry would queue."""
    before = {status.name: status for status in earlier.status.steps}
    after = {status.name: status for status in retry.status.steps}
    return [
        _planned_step(
            retry,
            step,
            before.get(step.name) or StepStatus(step.name),
            after.get(step.name) or StepStatus(step.name),
        )
        for step in retry.spec.steps
    ]


def _planned_step(retry: Run, step: Step, before: StepStatus, after: StepStatus) -> PlannedStep:
    has_several = step.fan_out is not None or step.for_each is not None
    succeeded = _succeeded_keys(before) if has_several else []
    kept = set(_succeeded_keys(after))
    return PlannedStep(
        name=step.name,
        is_approval=step.approval is not None,
        is_workflow=bool(step.job and retry.spec.step_jobs[step.job].spec.steps),
        is_reused=bool(after.reused_from),
        has_succeeded=before.state == "SUCCEEDED",
        repeated=[key for key in succeeded if key not in kept],
        kept=[key for key in succeeded if key in kept],
    )


def _succeeded_keys(status: StepStatus) -> list[str]:
    return [entry.key for entry in status.runs if entry.state == "SUCCEEDED"]
