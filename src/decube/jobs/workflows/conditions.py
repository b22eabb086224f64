"""Decides from the results of earlier steps whether a step runs. No I/O."""

from __future__ import annotations

from decimal import Decimal
from typing import TYPE_CHECKING, Final

from decube.model.names import quoted
from decube.model.runs import FAILED_RUN_STATES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.types import RunSpec, StepStatus
    from decube.jobs.types import ParameterType, Step, StepCondition

FAILED_STATES: Final = frozenset({*FAILED_RUN_STATES, "CANCELLED"})
"""The states in which a step, or its run on a machine, counts as a failure."""
_REASON_LENGTH_MAX: Final = 300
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


def shortened(reason: str) -> str:
    """Cut a text to the length that the status of a run has room for."""
    return reason if len(reason) <= _REASON_LENGTH_MAX else f"{reason[: _REASON_LENGTH_MAX - 3]}..."


def values_of(status: StepStatus, name: str) -> list[tuple[str, str]]:
    """Return a value of each run of a step that has it, after the run's machine or item."""
    if status.values is not None:
        is_given = status.state == "SUCCEEDED" and name in status.values
        return [("", status.values[name])] if is_given else []
    return [(entry.key, entry.outputs[name]) for entry in status.runs if name in entry.outputs]


def is_satisfied(step: Step, status: StepStatus) -> bool:
    """Return whether the end of a step lets the steps after it run that wait for its success."""
    is_tolerated = step.allow_failure and status.state in FAILED_STATES
    return status.state == "SUCCEEDED" or status.is_bypassed or is_tolerated


def has_run(status: StepStatus) -> bool:
    """Return whether a step has executed something, or may have."""
    return any(entry.has_started or entry.state == "RUNNING" for entry in status.runs)


def unmet_need(step: Step, steps: Mapping[str, Step], statuses: Mapping[str, StepStatus]) -> str:
    """Return the outcome of the first need that has not succeeded, or "" if all have."""
    unmet = (name for name in step.needs if not is_satisfied(steps[name], statuses[name]))
    return next((outcome_of(statuses[name]) for name in unmet), "")


def evaluate(condition: StepCondition, spec: RunSpec, statuses: Mapping[str, StepStatus]) -> str:
    """Return why a condition is false, or "" if it holds."""
    if condition.parameter:
        value = spec.arguments.get(condition.parameter, "")
        kind = spec.parameter_types.get(condition.parameter, "string")
        return _compare(condition, f"parameter {condition.parameter}", value, kind)
    status = statuses[condition.step]
    if condition.states:
        return "" if status.state in condition.states else outcome_of(status)
    if condition.value:
        value = next((text for _, text in values_of(status, condition.value)), "")
        subject = f"{condition.value} of step {status.name}"
        return _compare(condition, subject, value, _type_of_value(condition, spec))
    code = status.runs[0].exit_code if status.runs else None
    if code is None:
        return f"step {status.name} has no exit code"
    return "" if code in condition.exit_codes else f"step {status.name} exited with {code}"


def _type_of_value(condition: StepCondition, spec: RunSpec) -> ParameterType:
    """Return the type that an approval has declared. An output is text: 1.10 is not 1.1."""
    approval = next(step.approval for step in spec.steps if step.name == condition.step)
    declared = approval.parameters if approval else ()
    return next((asked.type for asked in declared if asked.name == condition.value), "string")


def _compare(condition: StepCondition, subject: str, value: str, kind: ParameterType) -> str:
    other = condition.not_equals if condition.equals is None else condition.equals
    is_equal = value == other
    if kind in ("integer", "number") and value and other:  # both have been validated
        is_equal = Decimal(value) == Decimal(other)
    holds = is_equal == (condition.equals is not None)
    return "" if holds else f"{subject} is {quoted(value)}"
