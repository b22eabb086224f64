"""Resolves the machines that the requester of a run has chosen. No I/O.

A choice only narrows. The *candidates* are the connected executors that serve the job's namespace
and have the labels that it requires, and no result or error tells of any other executor. For a
fan-out, so are the known ones that are down: a selector must not skip them.

A workflow records the chosen machines, so that one that disappears fails its step instead of being
left out. A plain job runs once: a name binds it, and a selector adds to its `requires`.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from decube.jobs.definitions.step_validation import MACHINES_MAX
from decube.jobs.definitions.steps import task_of_step
from decube.jobs.runs.dispatch.matching import grant_for, is_match
from decube.jobs.types import NO_CHOICE
from decube.kit.errors import Invalid
from decube.model.names import quoted
from decube.model.namespace_grants import without_grants
from decube.model.selector import parse_selector

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.jobs.runs.types import RunSpec
    from decube.jobs.types import JobSpec, MachineChoice, Step, StepJob, Task

    LabelsByName = Mapping[str, Mapping[str, str]]

_FIELD: Final = "machines"
_SELECTOR_LENGTH_MAX: Final = 1000
_SHOWN_MAX: Final = 10


class _NestedStep(NamedTuple):
    """A step at any depth, with the labels that it requires there."""

    step: Step
    requires: Mapping[str, str]


class MachineChooser:
    """Matches choices for one job with the labels that the connected executors offer.

    `jobs` are those that its steps name. `absent` is like `offers`, for executors that are down.
    `candidates` has the labels that users may see.
    """

    def __init__(
        self,
        name: str,
        spec: JobSpec,
        jobs: Mapping[str, StepJob],
        offers: LabelsByName,
        absent: LabelsByName = MappingProxyType({}),
    ) -> None:
        self._name = name
        self._spec = spec
        self._jobs = jobs
        self._steps = list(_nested_steps(spec, spec, jobs))
        self._fan_outs = [nested for nested in self._steps if _selects_machines(nested.step)]
        targets = [nested.requires for nested in self._fan_outs] if spec.steps else [spec.requires]
        self._connected = _usable_machines(name, targets, offers)
        awaited = [
            requires
            for step, requires in self._fan_outs
            if step.fan_out and not step.fan_out.connected_only
        ]
        machines = _usable_machines(name, awaited, absent) | self._connected
        self.candidates = dict(sorted(machines.items()))

    def matching(self, choice: MachineChoice) -> list[str]:
        """Return the candidates that a choice selects. Raises `Invalid` if it is malformed."""
        if len(choice.names) > MACHINES_MAX or len(choice.selector) > _SELECTOR_LENGTH_MAX:
            raise _rejection(
                f"machines can have {MACHINES_MAX} names, and a selector of "
                f"{_SELECTOR_LENGTH_MAX} characters"
            )
        selector, names = parse_selector(choice.selector, "machines.selector"), set(choice.names)
        if choice.selector and selector.is_everything:  # as from "$A $B" in a script
            raise _rejection("the selector of machines is blank: leave it out, or write KEY=VALUE")
        return [
            machine
            for machine, labels in self.candidates.items()
            if (not names or machine in names) and selector.matches(labels)
        ]

    def choose(self, choice: MachineChoice) -> list[str]:
        """Return the machines of a new run; none if it is not restricted. Raises `Invalid`."""
        self._check_permitted(choice)
        limits = self._limits()
        if choice == NO_CHOICE and not limits:
            return []
        chosen = self.matching(choice)
        self._check_found(choice, chosen)
        if not self._spec.steps:
            return chosen
        for job, count_max in ({self._name: MACHINES_MAX} | limits).items():
            if len(chosen) > count_max:
                raise _rejection(
                    f"{len(chosen)} machines match, but job {job} allows at most {count_max}: "
                    f"choose among {listed(chosen)}"
                )
        self._check_steps(chosen)
        return chosen

    def apply(self, run: RunSpec) -> RunSpec:
        """Return a new run that is restricted to the chosen machines. Raises `Invalid`."""
        choice = run.machines
        if not (chosen := self.choose(choice)):
            return run
        if run.is_workflow:
            keys = {key for nested in self._fan_outs for key in nested.requires}
            labels = {
                machine: {
                    key: text for key, text in self.candidates[machine].items() if key in keys
                }
                for machine in chosen
            }
            return replace(run, machine_labels=labels)
        selector = parse_selector(choice.selector)
        equalities = dict(selector.required_labels)
        # The queue compares only equal labels.
        is_bound = choice.names or len(equalities) < len(selector.requirements)
        task = replace(run.task, requires=equalities | run.task.requires)
        return replace(run, task=task, executor=chosen[0] if is_bound else "")

    def _check_permitted(self, choice: MachineChoice) -> None:
        policy, is_chosen = self._spec.choose_machines, choice != NO_CHOICE
        if is_chosen and policy is None:
            raise _rejection(
                f"job {self._name} allows no choice of machines: its definition needs "
                "choose_machines, see `decube manual job-choices`"
            )
        if policy is not None and policy.required and not is_chosen:
            raise _rejection(
                f"job {self._name} needs a choice of machines: give --machine NAME or "
                f"--machine-selector KEY=VALUE; {self._offer()}"
            )
        if not self._spec.steps and len(set(choice.names)) > 1:
            raise _rejection(
                f"job {self._name} runs once, on one machine: name only one. A step with fan_out "
                "runs on several"
            )
        for step, _ in self._steps:
            named = self._jobs[step.job].spec if step.job else None
            if named is None or named.choose_machines is None or not named.choose_machines.required:
                continue
            if not is_chosen or not (named.steps or step.fan_out):
                raise _rejection(
                    f"job {step.job} of step {step.name} needs a choice of machines, which only a "
                    "workflow with choose_machines passes on, to steps with fan_out"
                )

    def _limits(self) -> dict[str, int]:
        """Return the `machines_max` of the job, and of those that its steps name."""
        specs = {name: job.spec for name, job in self._jobs.items()} | {self._name: self._spec}
        policies = ((name, spec.choose_machines) for name, spec in specs.items())
        return {name: rule.machines_max for name, rule in policies if rule and rule.machines_max}

    def _check_found(self, choice: MachineChoice, chosen: Collection[str]) -> None:
        for machine in choice.names:
            if machine not in self._connected:
                raise _rejection(
                    f"machine {quoted(machine)} is not connected, or not allowed for job "
                    f"{self._name}: {self._offer()}"
                )
            if machine not in chosen:
                raise _rejection(f"machine {machine} does not match {quoted(choice.selector)}")
        if not chosen:
            selected = f" {quoted(choice.selector)}" if choice.selector else ""
            raise _rejection(f"no machine of job {self._name} matches{selected}: {self._offer()}")

    def _check_steps(self, chosen: Collection[str]) -> None:
        """Reject now what would fail a step after earlier ones have changed something."""
        chosen = self._connected.keys() & chosen
        for step, requires in self._fan_outs:
            count = sum(requires.items() <= self.candidates[name].items() for name in chosen)
            if step.fan_out and count < step.fan_out.machines_min and not step.conditions:
                labels = ",".join(f"{key}={value}" for key, value in requires.items())
                raise _rejection(
                    f"step {step.name} needs {step.fan_out.machines_min} of the chosen machines"
                    f"{labels and f' with {labels}'}, but has {count}: {self._offer()}"
                )

    def _offer(self) -> str:
        if not self._connected:
            return "no executor that it can use is connected"
        return f"it can use {listed(sorted(self._connected))}"


def involves_machine_choice(spec: JobSpec, jobs: Mapping[str, StepJob]) -> bool:
    """Return whether a job, or one that its steps name, has rules for choosing machines."""
    return any(job.choose_machines for job in (spec, *(named.spec for named in jobs.values())))


def listed(names: Collection[str]) -> str:
    """Join the first of some names, for a message."""
    more = f" and {len(names) - _SHOWN_MAX} more" if len(names) > _SHOWN_MAX else ""
    return ", ".join(list(names)[:_SHOWN_MAX]) + more


def _nested_steps(spec: JobSpec, task: Task, jobs: Mapping[str, StepJob]) -> Iterator[_NestedStep]:
    for step in spec.steps:
        own = task_of_step(step, task, jobs)
        yield _NestedStep(step, own.requires)
        if step.job:
            yield from _nested_steps(jobs[step.job].spec, own, jobs)


def _usable_machines(
    job: str, targets: Collection[Mapping[str, str]], offers: LabelsByName
) -> dict[str, dict[str, str]]:
    """Return the visible labels of the executors that serve a job and match one of `targets`."""
    required = [dict(labels) | grant_for(job) for labels in {*map(_as_key, targets)}]
    return {
        machine: _visible(offered)
        for machine, offered in offers.items()
        if any(is_match(labels, offered) for labels in required)
    }


def _selects_machines(step: Step) -> bool:
    return step.fan_out is not None and not step.fan_out.machines_of


def _as_key(labels: Mapping[str, str]) -> frozenset[tuple[str, str]]:
    return frozenset(labels.items())


def _visible(offered: Mapping[str, str]) -> dict[str, str]:
    """Drop the internal labels, and the grants, which name other teams."""
    return {key: text for key, text in without_grants(offered).items() if key[:1] != " "}


def _rejection(message: str) -> Invalid:
    return Invalid(message, field=_FIELD)
