"""Validates the arguments of a run against the job's parameters, before the run is queued.

Values are strings, because they become environment variables. Errors name the parameter, and never
contain the value of a secret one.

Patterns use RE2, which matches in linear time and bounded memory, so no pattern can stall the
server. It supports neither look-around nor backreferences.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Invalid
from decube.kit.offload import LARGE
from decube.kit.patterns import cached_pattern, compile_pattern
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.types import Job, Parameter

VALUE_BYTES_MAX: Final = 32 << 10
"""Linux accepts at most 128 KiB for each variable."""
ALL_VALUES_BYTES_MAX: Final = 128 << 10

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,100}")
_NUMBER: Final = re.compile(
    r"[+-]?([0-9]{1,100}(\.[0-9]{0,100})?|\.[0-9]{1,100})([eE][+-]?[0-9]{1,3})?"
)
_UPLOAD: Final = re.compile(r"sha256:[0-9a-f]{64}")
_INVALID_ENV_CHARACTERS: Final = re.compile("[\0\ud800-\udfff]")
_TYPE_NAMES: Final = {
    "boolean": "true or false",
    "integer": "an integer",
    "number": "a number",
    "file": "an uploaded file (`decube jobs run --upload NAME=PATH`)",
}
_NAMES_SHOWN_MAX: Final = 10
PATTERN_LENGTH_MAX: Final = 1000
_INSTRUCTIONS_PER_UNIT: Final = 3000


class RunArguments(NamedTuple):
    """The arguments of a run by name, including defaults. `repr` hides the `secret` values."""

    plain: dict[str, str]
    secret: dict[str, str]

    def __repr__(self) -> str:
        return f"Arguments(plain={self.plain!r}, secret={sorted(self.secret)!r})"


def resolve_arguments(job: Job, given: Mapping[str, str]) -> RunArguments:
    """Validate arguments and apply defaults. Raises `Invalid`, with the parameter as `field`."""
    parameters = {parameter.name: parameter for parameter in job.spec.env_vars.args}
    _reject_unknown_parameters(job, given, parameters)
    arguments = RunArguments({}, {})
    size = 0
    for name, parameter in parameters.items():
        value = given.get(name, parameter.default)
        if value is None:
            if parameter.required:
                description = f": {parameter.description}" if parameter.description else ""
                raise Invalid(f"parameter {name} is required{description}", field=name)
            continue
        if reason := value_error(parameter, value):
            raise Invalid(f"parameter {name} {reason}", field=name)
        value = _canonical_value(parameter, value)
        size += len(name) + len(value.encode())
        (arguments.secret if parameter.secret else arguments.plain)[name] = value
    if size > ALL_VALUES_BYTES_MAX:
        raise Invalid(
            f"all parameters together have {size} bytes, at most {ALL_VALUES_BYTES_MAX} are allowed"
        )
    return arguments


def arguments_weight(job: Job, given: Mapping[str, str]) -> int:
    """Estimate the CPU cost of validating a run's arguments, to decide on a worker thread."""
    return sum(
        match_weight(parameter.pattern, len(given.get(parameter.name, parameter.default or "")))
        for parameter in job.spec.env_vars.args
        if parameter.pattern
    )


def value_error(parameter: Parameter, value: str) -> str:
    """Return why a value is invalid for a job parameter, or "" if it is valid."""
    displayed = "the value" if parameter.secret else quoted(value)
    if _INVALID_ENV_CHARACTERS.search(value):
        return "has a character that no environment variable can have"
    if (size := len(value.encode())) > VALUE_BYTES_MAX:
        return f"has {size} bytes, at most {VALUE_BYTES_MAX} are allowed"
    value = _canonical_value(parameter, value)
    if not _matches_parameter_type(parameter, value):
        return f"must be {_TYPE_NAMES[parameter.type]}, not {displayed}"
    choices = (
        map(str.lower, parameter.choices) if parameter.type == "boolean" else parameter.choices
    )
    if parameter.choices and value not in choices:
        return f"must be one of {', '.join(parameter.choices)}, not {displayed}"
    if parameter.pattern and not matches_pattern(parameter.pattern, value):
        return f"must match {parameter.pattern}, and {displayed} does not"
    return ""


def _canonical_value(parameter: Parameter, value: str) -> str:
    """Return a value as the job gets it: a boolean in lower case, and all others as given."""
    return value.lower() if parameter.type == "boolean" else value


def _matches_parameter_type(parameter: Parameter, value: str) -> bool:
    match parameter.type:
        case "integer":
            return _INTEGER.fullmatch(value) is not None
        case "number":
            return _NUMBER.fullmatch(value) is not None and math.isfinite(float(value))
        case "file":
            return _UPLOAD.fullmatch(value) is not None
        case "boolean":
            return value in ("true", "false")
        case _:
            return True


def _reject_unknown_parameters(
    job: Job, given: Mapping[str, str], parameters: Mapping[str, Parameter]
) -> None:
    secrets = {secret.name for secret in job.spec.env_vars.secrets}
    for name in given:
        if name in secrets:
            raise Invalid(
                f"{name} is a secret of the job, not a parameter: `decube jobs secrets set "
                f"{job.metadata.name} {name}` sets it",
                field=name,
            )
        if name not in parameters:
            names = ", ".join(list(parameters)[:_NAMES_SHOWN_MAX])
            more = ", ..." if len(parameters) > _NAMES_SHOWN_MAX else ""
            expected = f"has the parameters {names}{more}" if names else "has no parameters"
            raise Invalid(f"unknown parameter {quoted(name)}: the job {expected}", field=name)


def validate_pattern(pattern: str, field: str) -> None:
    """Raise `Invalid` if a parameter's pattern is too long or not valid RE2."""
    if len(pattern) > PATTERN_LENGTH_MAX:
        raise Invalid(f"{field} is longer than {PATTERN_LENGTH_MAX} characters", field=field)
    try:
        compile_pattern(pattern)
    except ValueError as error:
        raise Invalid(
            f"{field} is not a regular expression of RE2: {error}", field=field
        ) from error


def matches_pattern(pattern: str, value: str) -> bool:
    """Return whether a regular expression matches the whole of a parameter's value."""
    return compile_pattern(pattern).fullmatch(value) is not None


def match_weight(pattern: str, characters: int) -> int:
    """Estimate the CPU cost of a regular expression match, to decide on a worker thread."""
    compiled = cached_pattern(pattern)
    if compiled is None:
        return LARGE
    return int(compiled.programsize) * characters // _INSTRUCTIONS_PER_UNIT
