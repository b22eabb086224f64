"""Derives the status of a workflow's run from those of its steps. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.workflows.conditions import FAILED_STATES, outcome_of
from decube.jobs.workflows.time_limit import has_hit_time_limit

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run, RunStatus, StepStatus

_IN_DOUBT_REASON: Final = (
    "the store went back in time, so its next steps may have run already: decide with `decube jobs "
    "retry` or `decube jobs cancel`"
)


def status_of_run(run: Run, statuses: tuple[StepStatus, ...], timestamp: str) -> RunStatus:
    """Return the status of a run, which ends with its last step."""
    old = run.status
    new = replace(old, state="RUNNING", started_at=old.started_at or timestamp, steps=statuses)
    if not all(status.finished_at for status in statuses):
        awaited = (
            f"step {status.name} {status.reason}"
            for status in statuses
            if status.state in ("AWAITING_APPROVAL", "WAITING") and status.reason
        )
        return replace(new, reason=_IN_DOUBT_REASON if old.is_in_doubt else next(awaited, ""))
    new = replace(new, finished_at=timestamp, slots=(), is_in_doubt=False)
    if old.cancelled_by:
        return replace(new, state="CANCELLED", reason=f"cancelled by {old.cancelled_by}")
    tolerated = {step.name for step in run.spec.steps if step.allow_failure}
    if stopped := next(filter(has_hit_time_limit, statuses), None):
        return replace(new, state="TIMED_OUT", reason=_reason_of(stopped))
    for status in statuses:
        if status.state in FAILED_STATES and status.name not in tolerated:
            code = next((entry.exit_code for entry in status.runs if entry.exit_code), None)
            return replace(new, state="FAILED", exit_code=code, reason=_reason_of(status))
    return replace(new, state="SUCCEEDED", exit_code=0, reason="")


def _reason_of(status: StepStatus) -> str:
    return ": ".join(filter(None, (outcome_of(status), status.reason)))
