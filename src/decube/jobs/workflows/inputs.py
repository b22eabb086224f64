"""Passes values and files from the steps that produce them to those that take them. No I/O."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.step_messages import references_in
from decube.jobs.definitions.steps import (
    directory_of,
    limits_of,
    paired_step,
    variable_of,
    variables_set_by,
)
from decube.jobs.file_names import selects
from decube.jobs.types import InputFile
from decube.jobs.workflows.conditions import values_of
from decube.kit.errors import Invalid
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.jobs.runs.types import Run, StepRun, StepStatus
    from decube.jobs.types import Step, StepInput


class UsedProducts(NamedTuple):
    """The names of the values, and the patterns of the files, that later steps use of one step.

    `named` are the values that the messages of approvals name.
    """

    values: frozenset[str]
    files: frozenset[str]
    named: frozenset[str]


class Turn(NamedTuple):
    """The run of a step that is about to start, and its position among the step's runs."""

    entry: StepRun
    position: int


def used_products(name: str, steps: Sequence[Step]) -> UsedProducts:
    """Return what the steps of a workflow use of the step `name`."""
    inputs = [taken for step in steps for taken in step.inputs if taken.step == name]
    tested = {test.value for step in steps for test in step.conditions if test.step == name}
    lists = {step.for_each.value for step in steps if step.for_each and step.for_each.step == name}
    messages = (step.approval.message for step in steps if step.approval)
    references = (found for message in messages for found in references_in(message))
    return UsedProducts(
        frozenset({taken.value for taken in inputs} | tested | lists) - {""},
        frozenset(taken.file for taken in inputs) - {""},
        frozenset(reference.name for reference in references if reference.step == name),
    )


class StepInputs:
    """Collects the `variables` and `files` of one run of a step, without secrets.

    `statuses` has the earlier steps. Raises `Invalid` if an input is missing or ambiguous.
    """

    def __init__(
        self, run: Run, step: Step, statuses: Mapping[str, StepStatus], turn: Turn
    ) -> None:
        self._run = run
        self._step = step
        self._statuses = statuses
        self._key = turn.entry.key
        own = variables_set_by(step)
        inherited = {name: value for name, value in run.spec.arguments.items() if name not in own}
        self.variables = inherited | step.arguments
        if (loop := step.for_each) is not None:
            self.variables |= {loop.name: turn.entry.item, loop.index_name: str(turn.position)}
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
        status, is_keyed = self._statuses[taken.step], limits_of(producer) is not None
        if taken.step == paired_step(self._step):
            runs = tuple(entry for entry in status.runs if entry.key == self._key)
            status, is_keyed = replace(status, runs=runs), False
        if taken.value:
            return self._take_value(taken, status, is_keyed=is_keyed)
        return self._take_files(taken, status, producer if is_keyed else None)

    def _take_parameter(self, taken: StepInput) -> bool:
        spec, variable = self._run.spec, variable_of(taken)
        if taken.parameter not in spec.arguments:
            return False
        self.variables[variable] = spec.arguments[taken.parameter]
        for file in spec.inputs:
            if file.variable == taken.parameter:
                self.files.append(replace(file, path=variable, variable=variable))
        return True

    def _take_value(self, taken: StepInput, status: StepStatus, *, is_keyed: bool) -> bool:
        values = dict(values_of(status, taken.value))
        if not values and not status.is_empty_loop:
            return False
        value = msgspec.json.encode(values).decode() if is_keyed else values.popitem()[1]
        self.variables[variable_of(taken)] = value
        return True

    def _take_files(self, taken: StepInput, status: StepStatus, keyed: Step | None) -> bool:
        """Add files, in a directory for each run if the step that produced them is `keyed`."""
        files = [
            InputFile(
                (directory_of(keyed, index, entry.executor) if keyed else "") + file.name,
                file,
                entry.id,
                taken.name,
            )
            for index, entry in enumerate(status.runs)
            for file in entry.files
            if selects(taken.file, file.name)
        ]
        if taken.name and len(files) > 1:
            raise Invalid(f"{taken.name} holds one path, but {len(files)} files match its input")
        if taken.name and files:
            self.variables[taken.name] = f"sha256:{files[0].file.sha256}"
        self.files += files
        return bool(files) or status.is_empty_loop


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
