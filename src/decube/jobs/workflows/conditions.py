"""Decides from the results of earlier steps whether a step runs. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.names import quoted
from decube.model.run_states import FAILED_RUN_STATES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.types import StepStatus
    from decube.jobs.types import Step, StepCondition

FAILED_STATES: Final = frozenset({*FAILED_RUN_STATES, "CANCELLED"})
"""The states in which a step, or its run on a machine, counts as a failure."""
_OUTCOMES: Final = {
    "SUCCEEDED": "succeeded",
    "FAILED": "failed",
    "TIMED_OUT": "timed out",
    "LOST": "was lost",
    "CANCELLED": "was cancelled",
    "SKIPPED": "was skipped",
}


def outcome_of(status: StepStatus) -> str:
    """Describe how a step ended: "step build failed"."""
    return f"step {status.name} {_OUTCOMES[status.state]}"


def is_satisfied(step: Step, status: StepStatus) -> bool:
    """Return whether the end of a step lets the steps after it run that wait for its success."""
    is_tolerated = step.allow_failure and status.state in FAILED_STATES
    return status.state == "SUCCEEDED" or status.is_bypassed or is_tolerated


def has_run(status: StepStatus) -> bool:
    """Return whether a step has executed something, or may have."""
    return any(
        entry.attempt or entry.started_at or entry.state == "RUNNING" for entry in status.runs
    )


def unmet_need(step: Step, steps: Mapping[str, Step], statuses: Mapping[str, StepStatus]) -> str:
    """Return the outcome of the first need that has not succeeded, or "" if all have."""
    unmet = (name for name in step.needs if not is_satisfied(steps[name], statuses[name]))
    return next((outcome_of(statuses[name]) for name in unmet), "")


def evaluate(
    condition: StepCondition, arguments: Mapping[str, str], statuses: Mapping[str, StepStatus]
) -> str:
    """Return why a condition is false, or "" if it holds."""
    if condition.parameter:
        value = arguments.get(condition.parameter, "")
        return _compare(condition, f"parameter {condition.parameter}", value)
    status = statuses[condition.step]
    if condition.states:
        return "" if status.state in condition.states else outcome_of(status)
    if condition.value:
        value = status.runs[0].outputs.get(condition.value, "") if status.runs else ""
        return _compare(condition, f"{condition.value} of step {status.name}", value)
    code = status.runs[0].exit_code if status.runs else None
    if code is None:
        return f"step {status.name} has no exit code"
    return "" if code in condition.exit_codes else f"step {status.name} exited with {code}"


def _compare(condition: StepCondition, subject: str, value: str) -> str:
    holds = value != condition.not_equals if condition.equals is None else value == condition.equals
    return "" if holds else f"{subject} is {quoted(value)}"
