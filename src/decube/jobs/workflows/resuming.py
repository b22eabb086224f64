"""Decides what a retry from the failed step, or from a chosen one, reuses. No I/O.

The new run has the current definition, so a user can correct the step that failed. A result is
reused only if the step would do the same again: its definition is unchanged, and so are the results
of all steps that it needs. Nor may a rollback have undone it.

An approval is reused only for what was approved, and only by one retry. One that is too old is
reused too, and the planner asks again: so the steps that it has let run need not be repeated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.definitions.steps import (
    jobs_named_by,
    limits_of,
    paired_step,
    steps_after_failure,
    task_of_step,
)
from decube.jobs.file_names import selects
from decube.jobs.runs.types import StepStatus
from decube.jobs.types import Approval, InputFile
from decube.jobs.workflows.approvals import end_of_validity
from decube.jobs.workflows.conditions import FAILED_STATES, has_run, is_satisfied
from decube.jobs.workflows.gates import gates_of, nested_approvals
from decube.jobs.workflows.inputs import used_products
from decube.kit.errors import Invalid
from decube.model.names import quoted
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from datetime import datetime

    from decube.jobs.runs.types import Run, RunSpec
    from decube.jobs.types import Origin, Step, StepJob

_APPROVED_FIELDS: Final = (
    *("steps", "task", "arguments", "inputs"),
    *("secret_names", "secret_options", "machine_labels"),
)


def resume_from_failure(earlier: Run, run: Run, now: datetime, from_step: str = "") -> Run:
    """Return the new run of a workflow with the results that it reuses of an earlier one.

    `from_step` runs again in any case, and so do all steps after it. Raises `Invalid`.
    """
    names = [step.name for step in run.spec.steps]
    if from_step and from_step not in names:
        raise Invalid(
            f"job {run.spec.job} has no step {quoted(from_step)}",
            field="from_step",
            hint=f"its steps are {', '.join(names)}" if names else "it has no steps any more",
        )
    described = _with_current_undoes(earlier, run.spec)
    statuses = _Resumption(described, run, now, from_step).statuses()
    return replace(run, status=replace(run.status, steps=statuses))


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


class _Resumption:
    def __init__(self, earlier: Run, run: Run, now: datetime, from_step: str) -> None:
        self._earlier = earlier
        self._spec = spec = run.spec
        self._now = now
        self._gates = gates_of(earlier)
        self._after_failure = steps_after_failure(earlier.spec.steps)
        self._results = {status.name: status for status in earlier.status.steps}
        # A nested workflow counts as an approval if it guards steps outside of it.
        new_gates = gates_of(run)
        self._decisions = {
            step.name
            for step in spec.steps
            if step.name in new_gates.names and (not step.job or any(new_gates.behind(step.name)))
        }
        self._unchanged = {
            step.name
            for step in spec.steps
            if step.name in self._results and step.name != from_step and self._is_unchanged(step)
        }

    def statuses(self) -> tuple[StepStatus, ...]:
        """Return the first status of each step of the new run."""
        reused = {
            step.name
            for step in self._spec.steps
            if step.name in self._unchanged and self._is_done(step)
        }
        # A step that runs again can void earlier ones, which voids later ones in turn.
        while void := reused & self._void_steps(reused):
            reused -= void
        return tuple(self._first_status(step, reused) for step in self._spec.steps)

    def _is_unchanged(self, step: Step) -> bool:
        old, new = self._earlier.spec, self._spec
        if step.name in self._decisions:
            # The approver has agreed to what follows, too.
            return _approved_in(old) == _approved_in(new)
        return step in old.steps and _meaning_of(step, old) == _meaning_of(step, new)

    def _is_done(self, step: Step) -> bool:
        result = self._results[step.name]
        if result.is_interrupted and result.state != "SUCCEEDED":
            return False
        if step.name in self._gates.names and not self._gates.is_open(step.name):
            return False
        if result.state == "SKIPPED":
            return True
        if step.name in self._decisions and (
            _was_vetoed(self._earlier) or (step.job and self._is_nested_approval_spent(result))
        ):
            return False
        return is_satisfied(step, result) and result.state != "CANCELLED"

    def _is_nested_approval_spent(self, result: StepStatus) -> bool:
        """Return whether a workflow must run again, which is the only way to ask again."""
        nested = nested_approvals(result)  # earlier releases did not record it
        end = nested.valid_until if nested else end_of_validity(Approval(), result.finished_at)
        return self._earlier.status.is_retried or bool(end and end <= rfc3339_micro(self._now))

    def _void_steps(self, reused: set[str]) -> set[str]:
        """Return the steps that must run again because those outside of `reused` do."""
        void = {step.name for step in self._spec.steps if not reused.issuperset(step.needs)}
        for step in self._earlier.spec.steps:
            # What a later retry has done is not known here.
            status = self._results.get(step.name, StepStatus(step.name))
            if step.name not in reused and (has_run(status) or self._earlier.status.is_retried):
                void.update(self._undone_by(step))
        for gate in reused & self._decisions:
            if not reused.issuperset(self._subject_of(gate)):
                void.add(gate)
        return void

    def _undone_by(self, step: Step) -> Collection[str]:
        """Return the steps whose work a step may undo. A rollback that names none undoes all."""
        if step.undoes is not None:
            return step.undoes
        is_rollback = step.approval is None and self._runs_on_failure(step)
        if (paired := paired_step(step)) and (is_rollback or step.when == "always"):
            return (paired,)
        earlier = self._gates.ancestors[step.name] if is_rollback else ()
        return [name for name in earlier if name in self._results and has_run(self._results[name])]

    def _runs_on_failure(self, step: Step) -> bool:
        """Return whether a step reacts to a failure, also behind another step that does."""
        gates = self._gates.before(step)
        approvals = (
            gate for gate in self._earlier.spec.steps if gate.approval and gate.name in gates
        )
        return step.name in self._after_failure or any(map(_needs_failure, (step, *approvals)))

    def _subject_of(self, gate: str) -> set[str]:
        """Return the steps on which those behind a gate depend, and which it does not precede."""
        ancestors = self._gates.ancestors
        needed: set[str] = set().union(*(ancestors[name] for name in self._gates.behind(gate)))
        return {
            name for name in needed if gate not in ancestors[name] and name not in self._gates.names
        }

    def _first_status(self, step: Step, reused: set[str]) -> StepStatus:
        if step.name in reused:
            result = self._results[step.name]
            if step.approval is not None and result.decided_by:
                until = result.valid_until or end_of_validity(step.approval, result.finished_at)
                is_spent = self._earlier.status.is_retried
                result = replace(
                    result, valid_until=rfc3339_micro(self._now) if is_spent else until
                )
            return replace(result, reused_from=result.reused_from or self._earlier.metadata.name)
        if limits_of(step) and step.name in self._unchanged and reused.issuperset(step.needs):
            # All machines stay listed, so that the retry cannot succeed without one of them.
            is_intact = not self._may_be_undone(step.name)
            runs = tuple(
                entry if is_intact and entry.state == "SUCCEEDED" else entry.reset()
                for entry in self._results[step.name].runs
            )
            return StepStatus(step.name, runs=runs)
        return StepStatus(step.name)

    def _may_be_undone(self, name: str) -> bool:
        """Return whether a step that ran after a fan-out or loop may have undone its successes."""
        for step in self._earlier.spec.steps:
            if name in self._gates.ancestors[step.name]:
                if self._results[step.name].runs and step.undoes is None:
                    return True
                may_have_run = self._results[step.name].runs or self._earlier.status.is_retried
                if may_have_run and name in self._undone_by(step):
                    return True
        return False


def _with_current_undoes(earlier: Run, spec: RunSpec) -> Run:
    """Give an earlier run the `undoes` of today: they describe its steps, and change none."""
    current = {step.name: step for step in spec.steps}

    def described(old: Step) -> Step:
        new = current.get(old.name, old)
        return new if replace(old, undoes=new.undoes) == new else old

    steps = tuple(map(described, earlier.spec.steps))
    return replace(earlier, spec=replace(earlier.spec, steps=steps))


def _needs_failure(step: Step) -> bool:
    return step.when == "failure" or any(
        FAILED_STATES.issuperset(test.states) and 0 not in test.exit_codes
        for test in step.conditions
        if test.states or test.exit_codes
    )


def _was_vetoed(run: Run) -> bool:
    """Return whether a run or one of its steps was cancelled, except by the run's user."""
    if run.status.cancelled_by:
        return run.status.cancelled_by != run.spec.user
    return any(entry.state == "CANCELLED" for step in run.status.steps for entry in step.runs)


def _approved_in(spec: RunSpec) -> object:
    fields = [getattr(spec, field) for field in _APPROVED_FIELDS]
    return fields, _without_commits(spec.step_jobs), _scripts_of(spec.origin)


def _without_commits(jobs: Mapping[str, StepJob]) -> object:
    """Return what jobs execute. A commit changes that only through definitions and scripts."""
    return {name: (job.spec, job.labels, _scripts_of(job.origin)) for name, job in jobs.items()}


def _scripts_of(origin: Origin | None) -> object:
    return origin and origin.scripts


def _meaning_of(step: Step, spec: RunSpec) -> object:
    """Return what the rest of a workflow's definition adds to a step."""
    return (
        task_of_step(step, spec.task, spec.step_jobs),
        _without_commits(jobs_named_by((step,), spec.step_jobs)),
        None if step.job else _scripts_of(spec.origin),
        used_products(step.name, spec.steps),
    )
