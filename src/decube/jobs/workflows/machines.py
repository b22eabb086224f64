"""Selects the machines of a fan-out. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.choices.machines import listed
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
    """Matches a run's steps with the labels of connected `executors`, and of `absent` ones.

    The caller keeps `statuses` current.
    """

    def __init__(
        self,
        run: Run,
        statuses: Mapping[str, StepStatus],
        executors: Mapping[str, Mapping[str, str]],
        absent: Mapping[str, Mapping[str, str]],
    ) -> None:
        self._run = run
        self._steps = {step.name: step for step in run.spec.steps}
        self._statuses = statuses
        self._executors = executors
        self._absent = absent

    def select(self, step: Step, fan_out: FanOut, kept: Mapping[str, StepRun]) -> list[str]:
        """Return a fan-out's machines. Raises `Unavailable` for too few, `Invalid` for too many."""
        if fan_out.machines_of:
            earlier = self._statuses[fan_out.machines_of].runs
            machines = {entry.executor for entry in earlier if entry.attempt and entry.executor}
        else:
            done = {name for name, entry in kept.items() if entry.state == "SUCCEEDED"}
            machines = self._matching_machines(step, fan_out)
            self._require_enough(step, fan_out, machines, done)
            machines |= kept.keys()
        total = len(machines) + self._count_runs_of_other_steps(step)
        if len(machines) > MACHINES_MAX or total > STEP_RUNS_MAX:
            raise Invalid(
                f"{len(machines)} machines match, and all steps need {total} runs: a step can "
                f"have {MACHINES_MAX} runs, and a workflow {STEP_RUNS_MAX}"
            )
        return sorted(machines)

    def _require_enough(
        self, step: Step, fan_out: FanOut, matching: set[str], done: set[str]
    ) -> None:
        """Raise `Unavailable` if fewer than `machines_min` can run a step, or have done so."""
        down = set() if self._run.spec.machine_labels else (matching - done) & self._absent.keys()
        if (count := len((matching | done) - down)) >= fan_out.machines_min:
            return
        reason = no_executor_reason(self._required_labels(step), self._executors)
        reason = reason or f"machines_min is {fan_out.machines_min}, but {count} match"
        raise Unavailable(f"{reason}; not connected: {listed(sorted(down))}" if down else reason)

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
                    counts[earlier] if earlier else len(self._matching_machines(step, step.fan_out))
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

    def _matching_machines(self, step: Step, fan_out: FanOut) -> set[str]:
        spec = self._run.spec
        if spec.machine_labels:
            labels = task_of_step(step, spec.task, spec.step_jobs).requires.items()
            names = {name for name, had in spec.machine_labels.items() if labels <= had.items()}
        else:
            required, known = self._required_labels(step), {**self._absent, **self._executors}
            names = {name for name, offered in known.items() if is_match(required, offered)}
        return names & self._executors.keys() if fan_out.connected_only else names

    def _required_labels(self, step: Step) -> Mapping[str, str]:
        spec = self._run.spec
        return task_of_step(step, spec.task, spec.step_jobs).requires | grant_for(spec.job)
