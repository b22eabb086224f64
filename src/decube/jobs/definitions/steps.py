"""Facts about the steps of a workflow: their order, their ancestors and their tasks. No I/O."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.types import Task
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.jobs.types import (
        FanOut,
        ForEach,
        JobSpec,
        ParameterType,
        Step,
        StepInput,
        StepJob,
    )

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


def steps_after_failure(steps: Sequence[Step]) -> set[str]:
    """Return the steps that react to a failure that is not tolerated, and those that continue."""
    tolerated = {step.name for step in steps if step.allow_failure}
    found: set[str] = set()
    for step in steps:
        is_first = step.when == "failure" and not tolerated.issuperset(step.needs)
        if is_first or (step.when == "success" and not found.isdisjoint(step.needs)):
            found.add(step.name)
    return found


def clean_up_steps(ordered: Sequence[Step]) -> set[str]:
    """Return the steps that are meant to run after a failure."""
    return {step.name for step in ordered if step.when != "success"} | steps_after_failure(ordered)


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
        is_on_machine = step.requires.get("runtime") == "process"
        fields["image_name"] = step.image_name or ("" if is_on_machine else base.image_name)
        fields |= {"command": step.command, "outputs": step.outputs, "results": step.results}
        if step.service_account is not None:
            fields["service_account"] = step.service_account
    return Task(**fields)


def limits_of(step: Step) -> FanOut | ForEach | None:
    """Return the bounds of a step that has a run for each machine or item; None for others."""
    return step.fan_out or step.for_each


def max_running_of(spec: JobSpec) -> int:
    """Return a job's `max_running`, or its default; 0 means no limit."""
    return int(must_not_overlap(spec)) if spec.max_running is None else spec.max_running


def must_not_overlap(spec: JobSpec) -> bool:
    """Return whether a workflow's own steps make its runs take turns by default.

    Otherwise an older release that is approved later, or reaches a machine later, would win.
    """
    return spec.max_running is None and any(step.approval or step.fan_out for step in spec.steps)


def paired_step(step: Step) -> str:
    """Return the earlier step whose machines or items a step takes, or ""."""
    if step.for_each is not None:
        return step.for_each.items_of
    return step.fan_out.machines_of if step.fan_out else ""


def directory_of(step: Step, index: int, machine: str) -> str:
    """Return the prefix that tells the files of a step's runs apart. An item can be any text."""
    if step.for_each is not None:
        return f"{index}/"
    return f"{machine}/" if step.fan_out else ""


def values_declared_by(step: Step, jobs: Mapping[str, StepJob]) -> tuple[str, ...]:
    """Return the names of the values that later steps can take from a step."""
    if step.approval is not None:
        return tuple(parameter.name for parameter in step.approval.parameters)
    return jobs[step.job].spec.outputs if step.job else step.outputs


def parameter_types_of(spec: JobSpec) -> dict[str, ParameterType]:
    """Return the types of the parameters that conditions and messages can name."""
    return {declared.name: declared.type for declared in spec.env_vars.args if not declared.secret}


def loop_variables(step: Step) -> tuple[str, ...]:
    """Return the variables that hold the item of a loop and its index."""
    return (step.for_each.name, step.for_each.index_name) if step.for_each else ()


def variables_set_by(step: Step) -> set[str]:
    """Return the variables of a step that replace the workflow's parameters of the same name."""
    return {*step.arguments, *map(variable_of, step.inputs), *loop_variables(step)} - {""}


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
