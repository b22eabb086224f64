"""The values that parameters accept."""

from __future__ import annotations

import time

import pytest

from decube.jobs.definitions.arguments import VALUE_BYTES_MAX, resolve_arguments
from decube.jobs.definitions.validation import validate_job
from decube.jobs.types import EnvVars, Job, JobSpec, Parameter, SecretName
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name


def job(*parameters: Parameter, secrets: tuple[str, ...] = ()) -> Job:
    variables = EnvVars(tuple(SecretName(name) for name in secrets), parameters)
    return Job(ObjectMeta(name=Name("hello")), JobSpec(command=("true",), env_vars=variables))


def rejection(parameter: Parameter, value: str) -> Invalid:
    with pytest.raises(Invalid) as rejected:
        resolve_arguments(job(parameter), {parameter.name: value})
    assert rejected.value.field == parameter.name
    assert parameter.name in rejected.value.message
    return rejected.value


def test_defaults_are_filled_in_and_secret_values_are_separate() -> None:
    hello = job(
        Parameter("name", required=True),
        Parameter("greeting", default="Hello"),
        Parameter("password", secret=True),
        Parameter("surname"),
    )
    arguments = resolve_arguments(hello, {"name": "a=b,c", "password": "horse"})
    assert arguments.plain == {"name": "a=b,c", "greeting": "Hello"}
    assert arguments.secret == {"password": "horse"}
    assert "horse" not in repr(arguments)


def test_missing_and_unknown_parameters_are_named() -> None:
    hello = job(Parameter("name", "whom to greet", required=True), secrets=("KEY",))
    with pytest.raises(Invalid, match="parameter name is required: whom to greet"):
        resolve_arguments(hello, {})
    with pytest.raises(Invalid, match=r"'nam'.*has the parameters name"):
        resolve_arguments(hello, {"nam": "Ann"})
    with pytest.raises(Invalid, match="decube jobs secrets set hello KEY"):
        resolve_arguments(hello, {"name": "Ann", "KEY": "x"})


@pytest.mark.parametrize(
    ("parameter", "valid", "invalid"),
    [
        (Parameter("p", type="integer"), ("0", "-12", "+7"), ("", "1.5", "٣", " 1", "1_000")),
        (
            Parameter("p", type="number"),
            ("1", "-.5", "2.", "1e9"),
            ("", "nan", "1e999", "0x1", "."),
        ),
        (Parameter("p", type="boolean"), ("true", "false"), ("", "yes", "1")),
        (Parameter("p", choices=("a", "b")), ("a", "b"), ("", "c", "a,b")),
        (Parameter("p", pattern="[a-z]+"), ("abc",), ("", "abc1", "abc\n")),
        (Parameter("p"), ("", "a\nb", "é"), ("\0", "\udc80", "a" * (VALUE_BYTES_MAX + 1))),
    ],
    ids=["integer", "number", "boolean", "choices", "pattern", "string"],
)
def test_values_have_their_type(
    parameter: Parameter, valid: tuple[str, ...], invalid: tuple[str, ...]
) -> None:
    for value in valid:
        assert resolve_arguments(job(parameter), {"p": value}).plain == {"p": value}
    for value in invalid:
        rejection(parameter, value)


def test_errors_contain_no_secret_value() -> None:
    for parameter in (
        Parameter("p", secret=True, type="integer"),
        Parameter("p", secret=True, choices=("a",)),
        Parameter("p", secret=True, pattern="a+"),
    ):
        assert "horse" not in rejection(parameter, "horse").message


def test_no_pattern_stops_the_server() -> None:
    """Python's own `re` needs 2**40 steps for this value."""
    began_s = time.process_time()
    rejection(Parameter("p", pattern="(a+)+b"), "a" * 40)
    assert time.process_time() - began_s < 10


def test_a_boolean_reaches_the_job_in_lower_case() -> None:
    """`True`, as Python and many YAML files write it, was rejected."""
    flags = job(
        Parameter("given", type="boolean", choices=("True",)),
        Parameter("default", type="boolean", default="FALSE"),
        Parameter("text"),
    )
    arguments = resolve_arguments(flags, {"given": "TRUE", "text": "True"})
    assert arguments.plain == {"given": "true", "default": "false", "text": "True"}


@pytest.mark.parametrize("name", ["PATH", "LD_PRELOAD", "BASH_ENV", "PYTHONPATH"])
def test_a_parameter_cannot_choose_the_code_of_its_job(name: str) -> None:
    with pytest.raises(Invalid, match=f"{name} would let everybody who runs the job choose"):
        validate_job(job(Parameter(name)))
    validate_job(job(Parameter(name, choices=("/opt/a", "/opt/b"))))
    validate_job(job(secrets=(name,)))
