"""Validates what a job lets its users choose, and records who published it. No I/O."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import User
from decube.jobs.definitions.step_validation import MACHINES_MAX
from decube.jobs.definitions.validation import SECONDS_MAX
from decube.jobs.namespaces import namespace_of, short_name
from decube.jobs.types import OUTPUT_NAME, ChoiceSource, MachineChoice
from decube.kit.errors import Invalid
from decube.model.job_names import validate_job_name
from decube.model.names import quoted, validate_namespace
from decube.model.selector import parse_selector

if TYPE_CHECKING:
    from decube.jobs.types import Job, JobSpec, Parameter

AdmitChoices = Callable[[str, Mapping[str, str], MachineChoice], Awaitable[None]]
"""Raises `Invalid` if a job would now reject the arguments or machines of a schedule or trigger."""

COMPUTED_MAX: Final = 20
"""Bounds the lists that the start of one run reads."""
_TEXT_LENGTH_MAX: Final = 1000
_PUBLISHER: Final = "decube.io/publisher"


class _Publisher(msgspec.Struct, frozen=True):
    name: str
    groups: tuple[str, ...]


async def admit_any(*_request: object) -> None:
    """Accept all choices, which the start of a run checks in any case."""


def computed_parameters(spec: JobSpec) -> list[tuple[Parameter, ChoiceSource]]:
    """Return the parameters with computed choices, each with its source."""
    return [(given, given.choices_from) for given in spec.env_vars.args if given.choices_from]


def with_publisher(
    annotations: Mapping[str, str], spec: JobSpec, author: User | None
) -> dict[str, str]:
    """Return the annotations of a job, which name its author if it has computed choices."""
    others = {key: value for key, value in annotations.items() if key != _PUBLISHER}
    if author is None or not computed_parameters(spec):
        return others
    publisher = _Publisher(author.name, author.groups)
    return others | {_PUBLISHER: msgspec.json.encode(publisher).decode()}


def publisher_of(job: Job) -> User:
    """Return who published a job with computed choices, with their groups of then."""
    try:
        stored = msgspec.json.decode(job.metadata.annotations.get(_PUBLISHER, ""), type=_Publisher)
    except msgspec.DecodeError as error:
        raise Invalid(f"job {job.metadata.name} has changed, or has no publisher") from error
    return User(name=stored.name, groups=stored.groups, method="token")


def validate_choice_rules(name: str, spec: JobSpec) -> None:
    """Validate `choose_machines`, and each `choices_from`. Raises `Invalid`."""
    _validate_machine_rules(spec)
    computed = computed_parameters(spec)
    if len(computed) > COMPUTED_MAX:
        raise Invalid(f"more than {COMPUTED_MAX} parameters have choices_from", field="env_vars")
    for parameter, source in computed:
        field = f"env_vars.args.{parameter.name}.choices_from"
        try:
            _validate_source(name, parameter, source)
        except Invalid as error:
            raise Invalid(f"{field}: {error.message}", field=field) from error


def _validate_machine_rules(spec: JobSpec) -> None:
    if (rules := spec.choose_machines) is None:
        return
    field = "choose_machines.machines_max"
    if not 0 <= rules.machines_max <= MACHINES_MAX:
        raise Invalid(f"{field} is not between 0 and {MACHINES_MAX}", field=field)
    if rules.machines_max and not spec.steps:
        raise Invalid(f"{field} is for workflows: this job runs on one machine", field=field)
    if spec.steps and not any(step.fan_out or step.job for step in spec.steps):
        raise Invalid(
            "choose_machines applies to the steps with fan_out, and this workflow has none",
            field="choose_machines",
        )


def _validate_source(job: str, parameter: Parameter, source: ChoiceSource) -> None:
    if parameter.choices or parameter.secret or parameter.type in ("file", "boolean"):
        raise Invalid("the parameter cannot have choices, or be secret, a file or a boolean")
    of_objects = ChoiceSource(source.kind, source.selector, source.field, source.namespace)
    has_object_fields = of_objects != ChoiceSource()
    if not (source == of_objects if source.kind else source.job and not has_object_fields):
        raise Invalid(
            "give either a kind, with selector, field and namespace, or a job, with output, "
            "separator and max_age_seconds"
        )
    if (
        max(map(len, (source.kind, source.selector, source.field, source.separator)))
        > _TEXT_LENGTH_MAX
    ):
        raise Invalid(f"its fields can have {_TEXT_LENGTH_MAX} characters each")
    if source.kind:
        parse_selector(source.selector, "selector")
        if source.namespace and namespace_of(job) not in ("", validate_namespace(source.namespace)):
            raise Invalid(f"a job of {namespace_of(job)} can list only its own namespace")
        return
    if "/" in source.job:
        raise Invalid(f"job {quoted(source.job)} must be a name in the job's own namespace")
    if validate_job_name(source.job) == short_name(job):
        raise Invalid("a job cannot compute its own choices: name another one")
    if not OUTPUT_NAME.fullmatch(source.output):
        raise Invalid(f"output {quoted(source.output)} is not the name of an output of that job")
    if not 0 <= source.max_age_seconds <= SECONDS_MAX:
        raise Invalid(f"max_age_seconds is not between 0 and {SECONDS_MAX}")
