"""Facts about the steps of a workflow: their order, their ancestors and their tasks. No I/O."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.types import Task
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.jobs.types import Step, StepInput, StepJob

WORKFLOW_VARIABLE: Final = "WORKFLOW_EXECUTION_ID"
STEP_VARIABLE: Final = "STEP_NAME"
EXECUTOR_VARIABLE: Final = "EXECUTOR_NAME"
OVERRIDES: Final = (
    *("timeout_seconds", "on_lost", "retries"),
    *("log_bytes_max", "memory_bytes", "cpus"),
)
"""The fields of a task that a step replaces, unless they are None there."""


def in_execution_order(steps: Sequence[Step]) -> tuple[Step, ...]:
    """Return the steps with their implied needs, each after all that it needs.

    Otherwise they keep their order. Raises `Invalid` for a cycle.
    """
    ancestors = ancestors_of(_sorted(steps))
    regular = [step.name for step in steps if step.when == "success"]

    def is_final(step: Step) -> bool:
        return step.when != "success" and not step.needs

    finals = {step.name for step in steps if is_final(step)}
    implied = tuple(name for name in regular if finals.isdisjoint(ancestors[name]))
    return _sorted([replace(step, needs=implied) if is_final(step) else step for step in steps])


def _sorted(steps: Sequence[Step]) -> tuple[Step, ...]:
    try:
        TopologicalSorter({step.name: step.needs for step in steps}).prepare()
    except CycleError as error:
        cycle = " needs ".join(reversed(error.args[1]))
        raise Invalid(f"steps have a cycle: {cycle}", field="steps") from error
    by_name = {step.name: step for step in steps}
    ordered: dict[str, Step] = {}

    def visit(name: str) -> None:
        if name not in ordered:
            for need in by_name[name].needs:
                visit(need)
            ordered[name] = by_name[name]

    for step in steps:
        visit(step.name)
    return tuple(ordered.values())


def ancestors_of(ordered: Sequence[Step]) -> dict[str, set[str]]:
    """Map each step to those that it needs, directly or not. The steps are in execution order."""
    ancestors: dict[str, set[str]] = {}
    for step in ordered:
        ancestors[step.name] = set(step.needs).union(*(ancestors[need] for need in step.needs))
    return ancestors


def waits_for_success(step: Step, earlier: str) -> bool:
    """Return whether a step is meant to run only if an earlier approval was given.

    A condition on the state of that approval can say so too, or that the step handles a rejection.
    """
    tested = [set(test.states) for test in step.conditions if test.step == earlier and test.states]
    if any(states.isdisjoint(("SUCCEEDED", "SKIPPED")) for states in tested):
        return False
    return step.when == "success" or any(states <= {"SUCCEEDED", "SKIPPED"} for states in tested)


def task_of_step(step: Step, defaults: Task, jobs: Mapping[str, StepJob]) -> Task:
    """Return what a step executes. `defaults` is its workflow's task; `jobs` has its job."""
    base = jobs[step.job].spec if step.job else defaults
    fields = {name: getattr(base, name) for name in Task.__struct_fields__}
    fields |= {name: value for name in OVERRIDES if (value := getattr(step, name)) is not None}
    fields["requires"] = defaults.requires | base.requires | step.requires
    if not step.job:
        fields["image_name"] = step.image_name or base.image_name
        fields |= {"command": step.command, "outputs": step.outputs, "results": step.results}
    return Task(**fields)


def variable_of(taken: StepInput) -> str:
    """Return the variable that an input sets; "" for files without a `name`."""
    return taken.name or taken.value or taken.parameter


def jobs_named_by(steps: Sequence[Step], jobs: Mapping[str, StepJob]) -> dict[str, StepJob]:
    """Return those of `jobs` that the steps name, also through other workflows."""
    named: dict[str, StepJob] = {}
    remaining = list(steps)
    while remaining:
        name = remaining.pop().job
        if name and name not in named:
            named[name] = jobs[name]
            remaining += jobs[name].spec.steps
    return dict(sorted(named.items()))
