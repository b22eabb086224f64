"""Passes values and files from the steps that produce them to those that take them. No I/O."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.steps import variable_of
from decube.jobs.file_names import selects
from decube.jobs.types import InputFile
from decube.kit.errors import Invalid
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.jobs.runs.types import Run, StepRun, StepStatus
    from decube.jobs.types import Step, StepInput


class UsedProducts(NamedTuple):
    """The names of the values, and the patterns of the files, that later steps use of one step."""

    values: frozenset[str]
    files: frozenset[str]


def used_products(name: str, steps: Sequence[Step]) -> UsedProducts:
    """Return what the steps of a workflow use of the step `name`."""
    inputs = [taken for step in steps for taken in step.inputs if taken.step == name]
    tested = {test.value for step in steps for test in step.conditions if test.step == name}
    return UsedProducts(
        frozenset({taken.value for taken in inputs} | tested) - {""},
        frozenset(taken.file for taken in inputs) - {""},
    )


class StepInputs:
    """Collects the `variables` and `files` of a step on one machine, without secrets.

    `statuses` has the earlier steps. Raises `Invalid` if an input is missing or ambiguous.
    """

    def __init__(
        self, run: Run, step: Step, statuses: Mapping[str, StepStatus], machine: str
    ) -> None:
        self._run = run
        self._statuses = statuses
        self._machine = machine
        self._paired_step = step.fan_out.machines_of if step.fan_out else ""
        own = {*step.arguments, *map(variable_of, step.inputs)} - {""}
        inherited = {name: value for name, value in run.spec.arguments.items() if name not in own}
        self.variables = inherited | step.arguments
        self.files = [file for file in run.spec.inputs if file.variable not in own]
        for taken in step.inputs:
            if not self._take(taken) and not taken.optional:
                raise Invalid(_missing_input_reason(taken))
        self.files = _with_distinct_paths(list(dict.fromkeys(self.files)))
        paths = [file.path for file in self.files]
        if len(set(paths)) < len(paths):
            twice = next(path for path in paths if paths.count(path) > 1)
            raise Invalid(f"two of its inputs have the path {quoted(twice)}")

    def _take(self, taken: StepInput) -> bool:
        """Add an input, and return whether it exists."""
        if taken.parameter:
            return self._take_parameter(taken)
        producer = next(step for step in self._run.spec.steps if step.name == taken.step)
        runs = self._statuses[taken.step].runs
        is_by_machine = producer.fan_out is not None
        if taken.step == self._paired_step:
            runs = tuple(entry for entry in runs if entry.executor == self._machine)
            is_by_machine = False
        take = self._take_value if taken.value else self._take_files
        return take(taken, runs, is_by_machine=is_by_machine)

    def _take_parameter(self, taken: StepInput) -> bool:
        spec, variable = self._run.spec, variable_of(taken)
        if taken.parameter not in spec.arguments:
            return False
        self.variables[variable] = spec.arguments[taken.parameter]
        for file in spec.inputs:
            if file.variable == taken.parameter:
                self.files.append(replace(file, path=variable, variable=variable))
        return True

    def _take_value(
        self, taken: StepInput, runs: Sequence[StepRun], *, is_by_machine: bool
    ) -> bool:
        name = taken.value
        values = {entry.executor: entry.outputs[name] for entry in runs if name in entry.outputs}
        if not values:
            return False
        value = msgspec.json.encode(values).decode() if is_by_machine else values.popitem()[1]
        self.variables[variable_of(taken)] = value
        return True

    def _take_files(
        self, taken: StepInput, runs: Sequence[StepRun], *, is_by_machine: bool
    ) -> bool:
        files = [
            InputFile(
                f"{entry.executor}/{file.name}" if is_by_machine else file.name,
                file,
                entry.id,
                taken.name,
            )
            for entry in runs
            for file in entry.files
            if selects(taken.file, file.name)
        ]
        if taken.name and len(files) > 1:
            raise Invalid(f"{taken.name} holds one path, but {len(files)} files match its input")
        if taken.name and files:
            self.variables[taken.name] = f"sha256:{files[0].file.sha256}"
        self.files += files
        return bool(files)


def _with_distinct_paths(files: Sequence[InputFile]) -> list[InputFile]:
    """Move each file that shares its path into a directory named after its variable, if any."""
    counts = Counter(file.path for file in files)
    return [
        replace(file, path=f"{file.variable}/{file.path}")
        if counts[file.path] > 1 and file.variable not in ("", file.path)
        else file
        for file in files
    ]


def _missing_input_reason(taken: StepInput) -> str:
    if taken.parameter:
        return f"the run has no argument {taken.parameter}, and this input is not optional"
    product = f"value {taken.value}" if taken.value else f"file {quoted(taken.file)}"
    return f"step {taken.step} produced no {product}, and this input is not optional"
