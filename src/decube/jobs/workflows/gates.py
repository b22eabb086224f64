"""Decides whether the approvals before a step let it run. No I/O.

A *gate* is an approval, or a step that names a workflow with approvals. It guards every later step
that waits for success, however many steps lie between them and whatever these tolerate. It is
*open* if it was given, or if results that can be trusted made it unnecessary. Otherwise it is
*closed*, or has not ended yet.

All of this follows from the statuses of the steps, so it also holds for runs of earlier releases.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from decube.jobs.definitions.steps import (
    ancestors_of,
    jobs_named_by,
    paired_step,
    waits_for_success,
)
from decube.jobs.runs.types import NestedApprovals, StepStatus
from decube.jobs.workflows.conditions import (
    FAILED_STATES,
    evaluate,
    has_run,
    is_satisfied,
    unmet_need,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.jobs.runs.types import Run, RunSpec
    from decube.jobs.types import Step, StepCondition


class Gates:
    """The gates of a workflow's run. `statuses` has all steps, and the caller keeps it current."""

    def __init__(self, spec: RunSpec, statuses: Mapping[str, StepStatus]) -> None:
        self._spec = spec
        self._steps = {step.name: step for step in spec.steps}
        self._statuses = statuses
        self._is_skip_intended: dict[str, bool] = {}
        self.names = [step.name for step in spec.steps if _is_gate(step, spec)]

    @cached_property
    def ancestors(self) -> dict[str, set[str]]:
        """The steps that each step needs, directly or not."""
        return ancestors_of(self._spec.steps)

    def before(self, step: Step) -> list[str]:
        """Return the gates that guard a step."""
        return [gate for gate in self.names if self._guards(gate, step)]

    def behind(self, gate: str) -> Iterator[str]:
        """Yield the steps that a gate guards, except other approvals."""
        for step in self._spec.steps:
            if step.approval is None and self._guards(gate, step):
                yield step.name

    def is_open(self, gate: str) -> bool:
        """Return whether a gate has ended, and lets the steps behind it run."""
        status = self._statuses[gate]
        if status.state == "SKIPPED":
            is_by_need = self._steps[gate].when == "success" and not status.is_bypassed
            return not is_by_need and self._is_trusted(gate)
        nested = nested_approvals(status)
        return nested.are_given if nested is not None else status.state == "SUCCEEDED"

    def closed_reason(self, step: Step) -> str:
        """Return why a step may not run although its gates have ended, or "" if it may."""
        for gate in self.before(step):
            if not self.is_open(gate):
                if self._steps[gate].approval is None:
                    return f"an approval in step {gate} was not given"
                return f"approval {gate} was not given"
        return ""

    def unmet_when(self, step: Step) -> str:
        """Return why the results before a step do not match its `when`, or "" if they do."""
        if step.when == "success":
            return unmet_need(step, self._steps, self._statuses) or self.closed_reason(step)
        if step.when == "always":
            return ""
        failed = {name for name in step.needs if self._statuses[name].state in FAILED_STATES}
        if not failed:
            return "no step that it needs has failed"
        is_needless = self.names and self._has_nothing_to_undo(step, failed)
        return "nothing was approved, so there is nothing to undo" if is_needless else ""

    def unmet_condition(self, step: Step, *, is_trusted: bool = False) -> str:
        """Return why the first false condition of a step is false, or "" if all hold.

        With `is_trusted`, a condition on a step that crashed is not false: it has no result.
        """
        reasons = (
            evaluate(condition, self._spec, self._statuses)
            for condition in step.conditions
            if not is_trusted or self._can_evaluate(condition)
        )
        return next(filter(None, reasons), "")

    def summary(self) -> NestedApprovals | None:
        """Return what the approvals of a finished workflow mean for the one that has named it."""
        if not self.names:
            return None
        rejected = [gate for gate in self.names if self._is_rejected(gate)]
        has_other_failure = any(
            status.state in FAILED_STATES and not self._steps[name].allow_failure
            for name, status in self._statuses.items()
            if not self._is_rejected(name)
        )
        final = [gate for gate in rejected or self.names if self._is_final(gate)]
        statuses = (self._statuses[gate] for gate in final or self.names)
        ends = (nested_approvals(status) or status for status in statuses)
        return NestedApprovals(
            # An approval in a branch for failures is unnecessary if nothing has failed.
            are_given=all(
                self.is_open(gate) or (not self._is_final(gate) and self._is_branch_unused(gate))
                for gate in self.names
            ),
            is_rejected=bool(rejected)
            and not (has_other_failure or self._has_deployed(self._steps)),
            is_final=bool(final),
            valid_until=min(filter(None, (end.valid_until for end in ends)), default=""),
            approvers=approvers_in(self._statuses.values()),
        )

    def _guards(self, gate: str, step: Step) -> bool:
        return gate in self.ancestors[step.name] and waits_for_success(step, gate)

    def _has_nothing_to_undo(self, step: Step, failed: set[str]) -> bool:
        """Return whether a rejection has only kept some needs of a rollback from running.

        A tolerated failure on the way to that approval is no reason for the rollback either.
        """
        earlier = self.ancestors[step.name]
        rejected = {
            gate
            for gate in earlier.intersection(self.names)
            if self._is_rejected(gate) and self._has_stopped(gate, set(step.needs))
        }
        if not rejected or self._has_work(step):
            return False
        return all(self._steps[name].allow_failure or self._is_rejected(name) for name in failed)

    def _has_work(self, step: Step) -> bool:
        """Return whether a step has run that a rollback undoes. An alarm always has work."""
        if step.undoes is None:
            return self._has_deployed(self.ancestors[step.name], paired_step(step))
        return not step.undoes or any(
            has_run(self._statuses[name]) and not self._is_rejected(name) for name in step.undoes
        )

    def _is_final(self, gate: str) -> bool:
        """Return whether a gate guards nothing in its own workflow."""
        nested = nested_approvals(self._statuses[gate])
        return (nested is None or nested.is_final) and not any(self.behind(gate))

    def _is_rejected(self, name: str) -> bool:
        """Return whether a step has failed only because nobody said yes."""
        status = self._statuses[name]
        if (nested := nested_approvals(status)) is not None:
            return nested.is_rejected
        could_run = name not in self.names and status.state != "CANCELLED"
        return status.state in FAILED_STATES and not could_run and not has_run(status)

    def _has_stopped(self, gate: str, needs: set[str]) -> bool:
        """Return whether a gate guards one of some steps, or a part of one."""
        nested = nested_approvals(self._statuses[gate])
        has_own_steps = gate in needs and nested is not None and not nested.is_final
        return has_own_steps or not needs.isdisjoint(self.behind(gate))

    def _has_deployed(self, names: Iterable[str], paired: str = "") -> bool:
        """Return whether one of some steps has run that was approved, or is `paired`."""
        for name in names:
            status = self._statuses[name]
            nested = nested_approvals(status)
            if nested is not None and (nested.is_rejected or nested.is_final):
                continue
            is_approved = nested is not None or bool(self.before(self._steps[name]))
            if has_run(status) and (is_approved or name == paired):
                return True
        return False

    def _is_branch_unused(self, name: str) -> bool:
        return self._statuses[name].state == "SKIPPED" and self._is_trusted(name)

    def _can_evaluate(self, condition: StepCondition) -> bool:
        if condition.parameter:
            return True
        if condition.states:
            return self._is_trusted(condition.step)
        return self._statuses[condition.step].state == "SUCCEEDED"

    def _is_trusted(self, name: str) -> bool:
        """Return whether a step succeeded, or was skipped as intended and not by an accident."""
        step, status = self._steps[name], self._statuses[name]
        if status.state != "SKIPPED" or status.is_interrupted:
            return status.state == "SUCCEEDED"
        if name not in self._is_skip_intended:
            if status.is_bypassed or step.when == "always":
                is_intended = bool(self.unmet_condition(step, is_trusted=True))
            else:
                is_intended = all(map(self.is_open, self.before(step))) and all(
                    is_satisfied(self._steps[need], self._statuses[need]) or self._is_trusted(need)
                    for need in step.needs
                )
            self._is_skip_intended[name] = is_intended
        return self._is_skip_intended[name]


def gates_of(run: Run) -> Gates:
    """Return the gates of a run as it is stored."""
    statuses = {step.name: StepStatus(step.name) for step in run.spec.steps}
    return Gates(run.spec, statuses | {status.name: status for status in run.status.steps})


def nested_approvals(status: StepStatus) -> NestedApprovals | None:
    """Return the approvals of the workflow that a step has run, if it has any."""
    return status.runs[0].approvals if status.runs else None


def approvers_in(statuses: Iterable[StepStatus]) -> tuple[str, ...]:
    """Return who gave the approvals among some steps, and in the workflows that these ran."""
    names: list[str] = []
    for status in statuses:
        if nested := nested_approvals(status):
            names += nested.approvers
        elif status.decided_by and status.state == "SUCCEEDED":
            names.append(status.decided_by)
    return tuple(dict.fromkeys(names))


def _is_gate(step: Step, spec: RunSpec) -> bool:
    if not step.job:
        return step.approval is not None
    jobs = jobs_named_by((step,), spec.step_jobs).values()
    return any(inner.approval is not None for job in jobs for inner in job.spec.steps)
