"""Reads the jobs that the steps of a workflow name, and validates how the steps use them.

This happens when the workflow is published, and again whenever it is queued, because those jobs can
change. A secret parameter reaches a job only under its own name, and stays encrypted on the way.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.definitions.arguments import value_error
from decube.jobs.definitions.artifacts import validate_runtime
from decube.jobs.definitions.step_items import parse_items, validate_items
from decube.jobs.definitions.step_validation import errors_of_step, reject_fields
from decube.jobs.definitions.steps import (
    OVERRIDES,
    jobs_named_by,
    task_of_step,
    values_declared_by,
    variable_of,
    variables_set_by,
)
from decube.jobs.file_names import is_declared
from decube.jobs.namespaces import beside, short_name
from decube.jobs.scripts import scripts_of, validate_runtime_of_scripts
from decube.jobs.types import JobSpec, StepJob
from decube.kit.errors import Invalid, NotFound
from decube.kit.offload import estimate_json_cost, offload
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.jobs.types import ForEach, Job, Parameter, Step

    GetJob = Callable[[str], Awaitable[Job]]

NESTING_MAX: Final = 4
"""The levels of workflows whose steps name workflows."""
EXPANDED_STEPS_MAX: Final = 1000
DEFINITION_BYTES_MAX: Final = 256 << 10
"""The size of a workflow with all jobs that it names, which its run contains."""


async def read_step_jobs(name: str, spec: JobSpec, get: GetJob) -> dict[str, StepJob]:
    """Return the jobs that a workflow names, also through other workflows. Raises `Invalid`.

    They are in its namespace, and keep the short names that its steps have.
    """
    reader = _StepJobReader(lambda job: get(beside(name, job)))
    await reader.read((short_name(name),), spec)
    jobs = dict(sorted(reader.jobs.items()))
    definition = msgspec.json.encode((spec, jobs))
    if (size := len(definition)) > DEFINITION_BYTES_MAX:
        raise Invalid(
            f"the workflow and the jobs that it names have {size} bytes, at most "
            f"{DEFINITION_BYTES_MAX} are allowed: put scripts into files or images",
            field="steps",
        )
    await offload(estimate_json_cost(definition), _validate_definition, definition)
    return jobs


def validate_job_with_scripts(spec: JobSpec) -> None:
    """Raise `Invalid` if a job's own commands require a runtime that cannot get its scripts."""
    if not spec.steps:
        validate_runtime_of_scripts(spec)
    for step in spec.steps:
        if not step.job and step.approval is None:
            with errors_of_step(step.name):
                validate_runtime_of_scripts(task_of_step(step, spec, {}))


class _StepJobReader:
    def __init__(self, get: GetJob) -> None:
        self.jobs: dict[str, StepJob] = {}
        self._get = get
        self._steps = 0

    async def read(self, path: tuple[str, ...], spec: JobSpec) -> None:
        """Read the jobs of a workflow. `path` leads to it from the outermost one."""
        self._steps += len(spec.steps)
        if len(path) > NESTING_MAX:
            raise Invalid(f"workflows are nested more than {NESTING_MAX} deep", field="job")
        if self._steps > EXPANDED_STEPS_MAX:
            raise Invalid(f"the workflows have over {EXPANDED_STEPS_MAX} steps in all", field="job")
        for step in spec.steps:
            if step.job:
                with errors_of_step(step.name):
                    job = await self._read_job(step.job, path)
                    if job.steps:
                        await self.read((*path, step.job), job)

    async def _read_job(self, name: str, path: tuple[str, ...]) -> JobSpec:
        if name in path:
            raise Invalid(f"jobs have a cycle: {' runs '.join((*path, name))}", field="job")
        if name not in self.jobs:
            try:
                job = await self._get(name)
            except NotFound as error:
                raise Invalid(f"job {name} does not exist: publish it", field="job") from error
            self.jobs[name] = StepJob(job.spec, job.metadata.labels, job.origin)
        return self.jobs[name].spec


@lru_cache(maxsize=16)
def _validate_definition(definition: bytes) -> None:
    """Validate a workflow and its jobs, in JSON. Further runs of it find the result cached."""
    spec, jobs = msgspec.json.decode(definition, type=tuple[JobSpec, dict[str, StepJob]])
    _validate_uses(spec, jobs, set())


def _validate_uses(
    spec: JobSpec, jobs: Mapping[str, StepJob], validated: set[tuple[str, str | None]]
) -> None:
    """Validate how steps use jobs and each other, also in nested workflows not yet `validated`."""
    for step in spec.steps:
        with errors_of_step(step.name):
            if step.job:
                requires = task_of_step(step, spec, jobs).requires
                if (use := (step.job, requires.get("runtime"))) not in validated:
                    validated.add(use)
                    named = replace(jobs[step.job].spec, requires=requires)
                    _validate_uses(named, jobs, validated)
                    if scripts_of(jobs[step.job].origin):
                        validate_job_with_scripts(named)
                _validate_call(step, spec, jobs)
            _validate_products(step, spec, jobs)
            _validate_runtime_of(step, spec, jobs)


def _validate_products(step: Step, spec: JobSpec, jobs: Mapping[str, StepJob]) -> None:
    """Raise `Invalid` if a step uses a value or file that the earlier step does not declare."""
    uses = [("inputs", taken.step, taken.value, taken.file) for taken in step.inputs]
    uses += [("conditions", test.step, test.value, "") for test in step.conditions]
    if step.for_each is not None:
        uses.append(("for_each", step.for_each.step, step.for_each.value, ""))
    steps = {other.name: other for other in spec.steps}
    for field, producer, value, file in uses:
        if not value and not file:
            continue
        task = task_of_step(steps[producer], spec, jobs)
        if value and value not in values_declared_by(steps[producer], jobs):
            source = "approval.parameters" if steps[producer].approval else "outputs"
            raise Invalid(f"step {producer} has no {quoted(value)} in its {source}", field=field)
        if file and not is_declared(file, task.results):
            raise Invalid(f"step {producer} has no {quoted(file)} in its results", field=field)


def _validate_runtime_of(step: Step, spec: JobSpec, jobs: Mapping[str, StepJob]) -> None:
    """Raise `Invalid` if a step needs files on a runtime without them."""
    if step.approval is not None or (step.job and jobs[step.job].spec.steps):
        return
    if step.job:
        parameters = jobs[step.job].spec.env_vars.args
    else:
        replaced = variables_set_by(step) - {taken.parameter for taken in step.inputs}
        parameters = tuple(given for given in spec.env_vars.args if given.name not in replaced)
    files = (taken.file for taken in step.inputs if taken.file)
    validate_runtime(task_of_step(step, spec, jobs), parameters, files)


def _validate_call(step: Step, spec: JobSpec, jobs: Mapping[str, StepJob]) -> None:
    """Raise `Invalid` unless a step gives its job the arguments that it needs, and no others."""
    job = jobs[step.job].spec
    if job.steps:
        reject_fields(step, ("fan_out", "requires", *OVERRIDES), "a step that names a workflow")
    _validate_labels(step, job)
    own = {parameter.name: parameter for parameter in spec.env_vars.args}
    given = dict.fromkeys(step.arguments, "text")
    for taken in step.inputs:
        if variable := variable_of(taken):
            kind = "a file" if taken.file else "text"
            given[variable] = _kind_of(own[taken.parameter]) if taken.parameter else kind
    if unknown := sorted(given.keys() - {parameter.name for parameter in job.env_vars.args}):
        field = "arguments" if unknown[0] in step.arguments else "inputs"
        raise Invalid(f"job {step.job} has no parameter {unknown[0]}", field=field)
    if step.for_each is not None:
        _validate_loop_of_job(step, step.for_each, jobs)
        given |= dict.fromkeys((step.for_each.name, step.for_each.index_name), "text")
    available = {name: _kind_of(parameter) for name, parameter in own.items()} | given
    for parameter in job.env_vars.args:
        _validate_argument(step, parameter, available.get(parameter.name))
    for name, reached in jobs_named_by((step,), jobs).items():
        for secret in reached.spec.env_vars.secrets:
            if secret.name in own and own[secret.name].secret:
                raise Invalid(
                    f"the secret parameter {secret.name} would replace a secret of job {name}: "
                    "rename it",
                    field="job",
                )


def _validate_loop_of_job(step: Step, loop: ForEach, jobs: Mapping[str, StepJob]) -> None:
    """Raise `Invalid` unless a job can take the items of a loop."""
    declared = {parameter.name: parameter for parameter in jobs[step.job].spec.env_vars.args}
    if loop.name not in declared:
        raise Invalid(
            f"job {step.job} has no parameter {loop.name}: set for_each.name to the one that takes "
            "the item",
            field="for_each",
        )
    for item in loop.items:
        if reason := value_error(declared[loop.name], item):
            raise Invalid(f"parameter {loop.name} of job {step.job} {reason}", field="for_each")
    reached = jobs_named_by((step,), jobs).values()
    if any(inner.approval for job in reached for inner in job.spec.steps):
        raise Invalid(
            f"job {step.job} has an approval, which a loop cannot repeat: ask before the loop",
            field="for_each",
        )


def _validate_labels(step: Step, job: JobSpec) -> None:
    """Raise `Invalid` if a step replaces a label of its job: they decide where its secrets go."""
    for label, value in job.requires.items():
        if step.requires.get(label, value) != value:
            raise Invalid(
                f"job {step.job} requires {label}={value}: a step can only add labels",
                field="requires",
            )


def _validate_argument(step: Step, parameter: Parameter, kind: str | None) -> None:
    """Validate the source of a job's parameter. `kind` is what the step has under that name."""
    subject = f"parameter {parameter.name} of job {step.job}"
    if kind is None and parameter.required and parameter.default is None:
        raise Invalid(
            f"{subject} is required: give the step an argument or an input, or the workflow a "
            "parameter of this name",
            field="arguments",
        )
    if kind not in (None, _kind_of(parameter)):
        raise Invalid(f"{subject} takes {_kind_of(parameter)}, but gets {kind}", field="arguments")
    value = step.arguments.get(parameter.name)
    if value is not None and (reason := value_error(parameter, value)):
        raise Invalid(f"{subject} {reason}", field="arguments")


def _kind_of(parameter: Parameter) -> str:
    if parameter.secret:
        return "a secret parameter"
    return "a file" if parameter.type == "file" else "text"


def validate_passed_arguments(
    spec: JobSpec, jobs: Mapping[str, StepJob], arguments: Mapping[str, str]
) -> None:
    """Raise `Invalid` if a job would reject an argument that its workflow passes on to it.

    Of a step with conditions, only secrets are validated now, because it may not run.
    """
    for step in spec.steps:
        if (loop := step.for_each) and loop.parameter in arguments and not step.conditions:
            _validate_listed_items(step, loop, jobs, arguments[loop.parameter])
        if not step.job:
            continue
        job = jobs[step.job].spec
        own = variables_set_by(step)
        known = {name: value for name, value in arguments.items() if name not in own}
        known |= step.arguments
        for taken in step.inputs:
            if taken.parameter in arguments:
                known[variable_of(taken)] = arguments[taken.parameter]
        passed = {}
        for parameter in job.env_vars.args:
            value = known.get(parameter.name)
            if value is None or (step.conditions and not parameter.secret):
                continue
            if reason := value_error(parameter, value):
                subject = f"parameter {parameter.name} of job {step.job}"
                raise Invalid(f"step {step.name}: {subject} {reason}", field=parameter.name)
            passed[parameter.name] = value
        validate_passed_arguments(job, jobs, passed)


def _validate_listed_items(
    step: Step, loop: ForEach, jobs: Mapping[str, StepJob], argument: str
) -> None:
    """Raise `Invalid` now if a loop would fail on an argument, after earlier steps have run."""
    subject = f"parameter {loop.parameter}"
    try:
        items = parse_items(subject, argument, loop.separator)
        validate_items(subject, items)
        if step.job:
            _validate_loop_of_job(step, replace(loop, items=tuple(items)), jobs)
    except Invalid as error:
        raise Invalid(f"step {step.name}: {error.message}", field=loop.parameter) from error
