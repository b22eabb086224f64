"""Selects the machines of a fan-out. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.definitions.step_validation import MACHINES_MAX
from decube.jobs.definitions.steps import task_of_step
from decube.jobs.runs.dispatch.matching import grant_for, is_match, no_executor_reason
from decube.jobs.workflows.conditions import is_satisfied
from decube.jobs.workflows.records import STEP_RUNS_MAX
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.jobs.runs.types import Run, StepRun, StepStatus
    from decube.jobs.types import FanOut, Step


class MachineSelector:
    """Matches a run's steps with the labels of `executors`. The caller keeps `statuses` current."""

    def __init__(
        self,
        run: Run,
        statuses: Mapping[str, StepStatus],
        executors: Mapping[str, Mapping[str, str]],
    ) -> None:
        self._run = run
        self._steps = {step.name: step for step in run.spec.steps}
        self._statuses = statuses
        self._executors = executors

    def select(self, step: Step, fan_out: FanOut, kept: Mapping[str, StepRun]) -> list[str]:
        """Return a fan-out's machines. Raises `Unavailable` for too few, `Invalid` for too many."""
        if fan_out.machines_of:
            earlier = self._statuses[fan_out.machines_of].runs
            machines = {entry.executor for entry in earlier if entry.attempt and entry.executor}
        else:
            machines = {name for name, entry in kept.items() if entry.state == "SUCCEEDED"}
            machines |= self._matching_machines(step)
            if len(machines) < fan_out.machines_min:
                raise Unavailable(
                    no_executor_reason(self._required_labels(step), self._executors)
                    or f"machines_min is {fan_out.machines_min}, but {len(machines)} match"
                )
            machines |= kept.keys()
        total = len(machines) + self._count_runs_of_other_steps(step)
        if len(machines) > MACHINES_MAX or total > STEP_RUNS_MAX:
            raise Invalid(
                f"{len(machines)} machines match, and all steps need {total} runs: a step can "
                f"have {MACHINES_MAX} runs, and a workflow {STEP_RUNS_MAX}"
            )
        return sorted(machines)

    def _count_runs_of_other_steps(self, current: Step) -> int:
        """Count the existing runs, and at the first fan-out also those that will follow.

        So a workflow that is too large fails at its start, and not with its machines half changed.
        """
        counts = {name: len(status.runs) for name, status in self._statuses.items()}
        if not any(step.fan_out and counts[name] for name, step in self._steps.items()):
            for step in (current, *self._expected_steps()):
                if step.fan_out is None:
                    continue
                earlier = step.fan_out.machines_of
                counts[step.name] = (
                    counts[earlier] if earlier else len(self._matching_machines(step))
                )
        return sum(counts.values()) - counts[current.name]

    def _expected_steps(self) -> Iterator[Step]:
        """Yield the waiting steps that are certain to run, if no further step fails."""
        succeeding: set[str] = set()
        for name, step in self._steps.items():
            status = self._statuses[name]
            if status.state != "WAITING":
                if not status.finished_at or is_satisfied(step, status):
                    succeeding.add(name)
            elif step.when == "always" or (
                step.when == "success"
                and succeeding.issuperset(step.needs)
                and not self._run.status.cancelled_by
            ):
                succeeding.add(name)
                if not step.conditions:
                    yield step

    def _matching_machines(self, step: Step) -> set[str]:
        spec = self._run.spec
        if spec.machine_labels:  # A chosen machine stays one while it is disconnected.
            labels = task_of_step(step, spec.task, spec.step_jobs).requires.items()
            return {name for name, had in spec.machine_labels.items() if labels <= had.items()}
        required, executors = self._required_labels(step), self._executors
        return {name for name, offered in executors.items() if is_match(required, offered)}

    def _required_labels(self, step: Step) -> Mapping[str, str]:
        spec = self._run.spec
        return task_of_step(step, spec.task, spec.step_jobs).requires | grant_for(spec.job)
