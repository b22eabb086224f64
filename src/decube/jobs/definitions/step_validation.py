"""Validates the steps of a workflow, as far as that needs no other job. No I/O.

An error names the step, and its `field` begins with `steps.NAME`. `step_jobs.py` does the rest.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import user_name_error
from decube.jobs.definitions.arguments import match_weight, value_error
from decube.jobs.definitions.step_items import ITEMS_MAX, validate_items
from decube.jobs.definitions.steps import (
    EXECUTOR_VARIABLE,
    OVERRIDES,
    STEP_VARIABLE,
    WORKFLOW_VARIABLE,
    ancestors_of,
    in_execution_order,
    limits_of,
    loop_variables,
    paired_step,
    task_of_step,
    variable_of,
)
from decube.jobs.definitions.validation import (
    GROUPS_MAX,
    SECONDS_MAX,
    VARIABLES_MAX,
    parameters_weight,
    validate_definition,
    validate_job,
    validate_parameter_name,
    validate_variable_name,
)
from decube.jobs.file_names import file_name_error
from decube.jobs.types import EnvVars, Job, JobSpec, Parameter
from decube.kit.errors import Invalid
from decube.model.job_names import validate_job_name
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, quoted

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.jobs.types import Approval, FanOut, ForEach, Step, StepCondition, StepInput

STEPS_MAX: Final = 100
CONDITIONS_MAX: Final = 20
MACHINES_MAX: Final = 500
"""The machines of one fan-out."""
APPROVAL_NOTIFICATIONS_MAX: Final = 40
"""All approvals can start in one transaction, and etcd limits the number of its writes."""
ASKED_FIELDS: Final = ("name", "description", "required", "type", "choices", "pattern", "default")
"""The fields of a parameter that an approval supports."""
TEXT_LENGTH_MAX: Final = 1000
_STEP_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_END_STATES: Final = ("SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST", "SKIPPED")
_STEP_VARIABLES: Final = frozenset({WORKFLOW_VARIABLE, STEP_VARIABLE, EXECUTOR_VARIABLE})
_EXECUTION_FIELDS: Final = (
    *("fan_out", "for_each", "arguments", "inputs"),
    *("outputs", "results", "requires"),
)
_SEPARATOR_LENGTH_MAX: Final = 10


def validate_steps(spec: JobSpec) -> None:
    """Validate the steps of a job, if it has any. Raises `Invalid`."""
    _validate_approval_receivers(spec)
    _validate_time_limit(spec)
    if not spec.steps:
        return
    _validate_workflow(spec)
    _validate_names(spec.steps)
    ordered = in_execution_order(spec.steps)
    ancestors = ancestors_of(ordered)
    for step in ordered:
        earlier = {other.name: other for other in ordered if other.name in ancestors[step.name]}
        with errors_of_step(step.name):
            _validate_action(step, spec)
            _validate_variables(step, spec)
            if step.when == "failure" and not step.needs:
                raise Invalid("when is failure, but no step can fail before it", field="when")
            if step.fan_out is not None:
                _validate_fan_out(step.fan_out, earlier)
            if step.for_each is not None:
                reject_fields(step, ("fan_out",), "a step with for_each")
                _validate_loop(step.for_each, spec, earlier)
            for undone in step.undoes or ():
                _earlier_step(undone, earlier, "undoes")
            for taken in step.inputs:
                _validate_input(taken, step, spec, earlier)
            if len(step.conditions) > CONDITIONS_MAX:
                raise Invalid(f"conditions has more than {CONDITIONS_MAX}", field="conditions")
            for condition in step.conditions:
                _validate_condition(condition, step, spec, earlier)


def steps_weight(spec: JobSpec) -> int:
    """Estimate the CPU cost of validating a job's steps, to decide on a worker thread."""
    patterns = {parameter.name: parameter.pattern for parameter in spec.env_vars.args}
    matches = sum(
        match_weight(pattern, len(condition.equals or condition.not_equals or ""))
        for step in spec.steps
        for condition in step.conditions
        if (pattern := patterns.get(condition.parameter))
    )
    for asked in (_asked_by(step.approval) for step in spec.steps if step.approval):
        matches += parameters_weight(asked)
    matches += sum(len(step.for_each.items) for step in spec.steps if step.for_each)
    return matches + sum(
        len(spec.steps) + len(spec.requires) + len(step.requires) + len(step.inputs)
        for step in spec.steps
    )


@contextmanager
def errors_of_step(name: str) -> Iterator[None]:
    """Add the name of a step to the message and the field of an `Invalid`."""
    try:
        yield
    except Invalid as error:
        field = ".".join(filter(None, ("steps", name, str(error.details.get("field", "")))))
        raise Invalid(f"step {name}: {error.message}", field=field) from error


def _validate_workflow(spec: JobSpec) -> None:
    for field in ("command", "outputs", "results"):
        if getattr(spec, field):
            raise Invalid(f"a job with steps has no {field}: move it into a step", field=field)
    if len(spec.steps) > STEPS_MAX:
        raise Invalid(f"steps has more than {STEPS_MAX} steps", field="steps")
    declared = {variable.name for variable in spec.env_vars.args}
    declared |= {secret.name for secret in spec.env_vars.secrets}
    if reserved := sorted(declared & _STEP_VARIABLES):
        raise Invalid(f"env_vars {reserved[0]} is reserved: steps get it", field="env_vars")


def _validate_time_limit(spec: JobSpec) -> None:
    field = "workflow_timeout_seconds"
    _validate_range(spec.workflow_timeout_seconds, field, 0, SECONDS_MAX)
    if spec.workflow_timeout_seconds and not spec.steps:
        raise Invalid(f"a job without steps has no {field}: use timeout_seconds", field=field)


def _validate_approval_receivers(spec: JobSpec) -> None:
    receivers = sum(receiver.when == "approval" for receiver in spec.notify)
    approvals = sum(step.approval is not None for step in spec.steps)
    if receivers and not approvals:
        raise Invalid("notify: when is approval, but no step of this job is one", field="notify")
    if receivers * approvals > APPROVAL_NOTIFICATIONS_MAX:
        raise Invalid(
            f"notify: {receivers} receivers of {approvals} approvals need more than "
            f"{APPROVAL_NOTIFICATIONS_MAX} notifications",
            field="notify",
        )


def _validate_names(steps: Sequence[Step]) -> None:
    """Validate the names of steps, and the names in their `needs`."""
    names: set[str] = set()
    for step in steps:
        if not _STEP_NAME.fullmatch(step.name):
            raise Invalid(
                f"{quoted(step.name)} is not the name of a step: use up to 63 letters, digits, '-' "
                "and '_', starting with a letter or digit",
                field="steps",
            )
        if step.name in names:
            raise Invalid(f"steps has {step.name} twice", field="steps")
        names.add(step.name)
    for step in steps:
        with errors_of_step(step.name):
            if unknown := [need for need in step.needs if need not in names]:
                raise Invalid(f"needs {quoted(unknown[0])}, which is not a step", field="needs")
            if len(set(step.needs)) < len(step.needs):
                raise Invalid("needs has a step twice", field="needs")


def _validate_action(step: Step, spec: JobSpec) -> None:
    """Validate what a step does: a command, a job or an approval."""
    _validate_text(step.description, "description")
    is_command = bool(step.command or step.image_name)
    if is_command + bool(step.job) + (step.approval is not None) != 1:
        raise Invalid("it needs exactly one of command (or image_name), job and approval")
    if step.approval is not None:
        reject_fields(step, (*_EXECUTION_FIELDS, *OVERRIDES, "undoes"), "an approval")
        _validate_approval(step.approval)
        return
    if step.job:
        reject_fields(step, ("outputs", "results"), "a step that names a job")
        try:
            validate_job_name(step.job)
        except Invalid as error:
            raise Invalid(error.message, field="job") from error
        # Any command will do, to validate the fields that the step overrides.
        step = msgspec.structs.replace(step, job="", command=("true",))
    task = msgspec.structs.asdict(task_of_step(step, spec, {}))
    validate_definition(Job(ObjectMeta(name=Name("step")), JobSpec(**task)))


def reject_fields(step: Step, fields: tuple[str, ...], kind: str) -> None:
    """Raise `Invalid` if a step sets one of the fields, which a step of this kind cannot have."""
    for field in fields:
        if getattr(step, field) not in (None, (), {}):
            raise Invalid(f"{kind} has no {field}", field=field)


def _validate_approval(approval: Approval) -> None:
    field = "approval.groups"
    if not 0 < len(approval.groups) <= GROUPS_MAX:
        raise Invalid(f"{field} must name 1 to {GROUPS_MAX} groups that may decide", field=field)
    for group in approval.groups:
        if reason := user_name_error(group):
            raise Invalid(f"{field} has {quoted(group)}, which {reason}", field=field)
    _validate_text(approval.message, "approval.message")
    _validate_range(approval.timeout_seconds, "approval.timeout_seconds", 0, SECONDS_MAX)
    _validate_range(approval.valid_seconds, "approval.valid_seconds", 0, SECONDS_MAX)
    field = "approval.parameters"
    for parameter in approval.parameters:
        plain = Parameter(**{name: getattr(parameter, name) for name in ASKED_FIELDS})
        if parameter != plain or parameter.type == "file":
            raise Invalid(
                f"{field} {quoted(parameter.name)} cannot be a secret or a file, and can only have "
                f"{', '.join(ASKED_FIELDS)}",
                field=field,
            )
    try:
        validate_job(Job(ObjectMeta(name=Name("step")), _asked_by(approval)))
    except Invalid as error:
        message = re.sub(r"^env_vars(\.args)?", field, error.message)
        raise Invalid(message, field=field) from error


def _asked_by(approval: Approval) -> JobSpec:
    """Return a job with the parameters of an approval, which follow the same rules."""
    return JobSpec(command=("true",), env_vars=EnvVars(args=approval.parameters))


def _validate_loop(loop: ForEach, spec: JobSpec, earlier: Mapping[str, Step]) -> None:
    field = "for_each"
    _validate_range(loop.parallel_max, f"{field}.parallel_max", 0, ITEMS_MAX)
    _validate_range(loop.failures_max, f"{field}.failures_max", 0, ITEMS_MAX)
    sources = bool(loop.items) + bool(loop.parameter) + bool(loop.step) + bool(loop.items_of)
    if sources != 1 or bool(loop.step) != bool(loop.value):
        raise Invalid(
            f"{field} needs exactly one of items, a parameter, a step with a value, and items_of",
            field=field,
        )
    if loop.separator and (loop.items or loop.items_of):
        raise Invalid(f"{field}.separator splits only a parameter or a value", field=field)
    if len(loop.separator) > _SEPARATOR_LENGTH_MAX:
        message = f"{field}.separator has more than {_SEPARATOR_LENGTH_MAX} characters"
        raise Invalid(message, field=field)
    validate_items(field, loop.items)
    if not loop.items:
        validate_parameter_name(loop.name, f"{field}.name")
    if loop.parameter and _referenced_parameter(loop.parameter, spec, field).type == "file":
        raise Invalid(f"{field} names a file: let a step write its lines to an output", field=field)
    if loop.step:
        _earlier_step(loop.step, earlier, field)
    if loop.items_of and _earlier_step(loop.items_of, earlier, field).for_each is None:
        raise Invalid(f"{field}.items_of names {loop.items_of}, which is no loop", field=field)


def _validate_fan_out(fan_out: FanOut, earlier: Mapping[str, Step]) -> None:
    _validate_range(fan_out.parallel_max, "fan_out.parallel_max", 0, MACHINES_MAX)
    _validate_range(fan_out.failures_max, "fan_out.failures_max", 0, MACHINES_MAX)
    _validate_range(fan_out.machines_min, "fan_out.machines_min", 0, MACHINES_MAX)
    _validate_range(fan_out.wait_seconds, "fan_out.wait_seconds", 0, SECONDS_MAX)
    field = "fan_out.machines_of"
    if fan_out.machines_of and _earlier_step(fan_out.machines_of, earlier, field).approval:
        raise Invalid(f"{field} names an approval, which runs on no machine", field=field)
    if fan_out.machines_of and earlier[fan_out.machines_of].for_each:
        raise Invalid(f"{field} names a loop: use for_each with items_of", field=field)


def _validate_variables(step: Step, spec: JobSpec) -> None:
    """Validate the variables that a step adds to the workflow's."""
    if len(step.arguments) + len(step.inputs) > VARIABLES_MAX:
        raise Invalid(f"it has more than {VARIABLES_MAX} arguments and inputs", field="inputs")
    secrets = {secret.name for secret in spec.env_vars.secrets}
    secrets |= {parameter.name for parameter in spec.env_vars.args if parameter.secret}
    variables = [("arguments", name) for name in step.arguments]
    variables += [("inputs", name) for name in map(variable_of, step.inputs) if name]
    variables += [("for_each.name", name) for name in loop_variables(step)]
    unrestricted = {parameter.name for parameter in spec.env_vars.args if not parameter.choices}
    for taken in step.inputs:
        if taken.parameter in unrestricted:
            validate_parameter_name(variable_of(taken), "inputs")
    seen: set[str] = set()
    for field, name in variables:
        validate_variable_name(name, field)
        if name in _STEP_VARIABLES:
            raise Invalid(f"{field} {name} is reserved: steps get it", field=field)
        if name in secrets:
            raise Invalid(f"{field} {name} has the name of a secret", field=field)
        if name in seen:
            raise Invalid(f"it gets {name} twice: give an input another name", field=field)
        seen.add(name)
    for name, value in step.arguments.items():
        if reason := value_error(Parameter(name), value):
            raise Invalid(f"arguments {name} {reason}", field="arguments")


def _validate_input(
    taken: StepInput, step: Step, spec: JobSpec, earlier: Mapping[str, Step]
) -> None:
    field = "inputs"
    sources = bool(taken.value) + bool(taken.file) + bool(taken.parameter)
    if sources != 1 or bool(taken.step) == bool(taken.parameter):
        raise Invalid("an input has a step with a value or a file, or a parameter", field=field)
    if taken.parameter:
        _referenced_parameter(taken.parameter, spec, field)
        return
    producer = _earlier_step(taken.step, earlier, field)
    if taken.file and (reason := file_name_error(taken.file)):
        raise Invalid(f"inputs file {quoted(taken.file)} {reason}", field=field)
    if taken.file and taken.name and limits_of(producer) and paired_step(step) != taken.step:
        units = "machines" if producer.fan_out else "items"
        raise Invalid(f"{taken.name} cannot hold the paths of several {units}", field=field)
    if (asked := _asked_parameter(producer, taken.value)) and not asked.choices:
        validate_parameter_name(variable_of(taken), field)


def _asked_parameter(step: Step, name: str) -> Parameter | None:
    parameters = step.approval.parameters if step.approval else ()
    return next((parameter for parameter in parameters if parameter.name == name), None)


def _validate_condition(
    condition: StepCondition, step: Step, spec: JobSpec, earlier: Mapping[str, Step]
) -> None:
    field = "conditions"
    comparisons = (condition.equals is not None) + (condition.not_equals is not None)
    tests = comparisons + bool(condition.states) + bool(condition.exit_codes)
    if (
        tests != 1
        or bool(condition.step) == bool(condition.parameter)
        or bool(condition.value) + bool(condition.parameter) != comparisons
    ):
        raise Invalid(
            "a condition has a parameter, or a step and a value, with equals or not_equals; or a "
            "step with states or exit_codes",
            field=field,
        )
    if condition.parameter:
        parameter = _referenced_parameter(condition.parameter, spec, field)
        _validate_compared_value(parameter, condition.equals or condition.not_equals or "")
        return
    other = _earlier_step(condition.step, earlier, field)
    if unknown := [state for state in condition.states if state not in _END_STATES]:
        states = ", ".join(_END_STATES)
        raise Invalid(f"no step ends as {quoted(unknown[0])}: use {states}", field=field)
    if asked := _asked_parameter(other, condition.value):
        _validate_compared_value(asked, condition.equals or condition.not_equals or "")
    elif other.approval is not None and other.approval.parameters and condition.value:
        raise Invalid(f"step {other.name} does not ask for {quoted(condition.value)}", field=field)
    elif not condition.states and (limits_of(other) or other.approval is not None):
        raise Invalid(f"step {other.name} has no single result: test its states", field=field)
    needs_failure = (
        {"SUCCEEDED", "SKIPPED"}.isdisjoint(condition.states)
        and 0 not in condition.exit_codes
        and not comparisons
    )
    is_guarded = step.when == "success" and other.name in step.needs and not other.allow_failure
    if needs_failure and is_guarded:
        raise Invalid(
            f"it can never run, because its condition needs {other.name} to fail: set when to "
            "failure or always",
            field=field,
        )


def _validate_compared_value(parameter: Parameter, value: str) -> None:
    """Reject a value that the parameter can never have: the condition would be constant."""
    reason = value_error(parameter, value) if value else ""
    if not reason and parameter.type == "boolean" and value != value.lower():
        reason = f"is passed in lower case: write {value.lower()}"
    if reason:
        message = f"a condition compares with {quoted(value)}, but parameter {parameter.name}"
        raise Invalid(f"{message} {reason}", field="conditions")


def _earlier_step(name: str, earlier: Mapping[str, Step], field: str) -> Step:
    if name not in earlier:
        raise Invalid(
            f"{field} names {quoted(name)}, which does not end before it: add that step to needs",
            field=field,
        )
    return earlier[name]


def _referenced_parameter(name: str, spec: JobSpec, field: str) -> Parameter:
    """Return a parameter that a step uses. Raises `Invalid` if it is unknown or secret."""
    parameter = next((declared for declared in spec.env_vars.args if declared.name == name), None)
    if parameter is None:
        raise Invalid(f"{field} names {quoted(name)}, which is not a parameter", field=field)
    if parameter.secret:
        raise Invalid(f"{field} would reveal the secret parameter {name}", field=field)
    return parameter


def _validate_range(number: int, field: str, lowest: int, highest: int) -> None:
    if not lowest <= number <= highest:
        raise Invalid(f"{field} {number} is not between {lowest} and {highest}", field=field)


def _validate_text(text: str, field: str) -> None:
    if len(text) > TEXT_LENGTH_MAX:
        raise Invalid(f"{field} has more than {TEXT_LENGTH_MAX} characters", field=field)
