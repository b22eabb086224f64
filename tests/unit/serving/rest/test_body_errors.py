"""A body of another shape gets an error that its author understands."""

from __future__ import annotations

import msgspec
import pytest

from decube.jobs.api.rest.jobs import JobBody
from decube.serving.rest.bodies import explain_validation_error


@pytest.mark.parametrize(
    ("body", "message", "field"),
    [
        ('{"comand":[]}', "unknown field 'comand': did you mean command?", "comand"),
        ('{"command":"ls"}', "command: expected a list, got text", "command"),
        ('{"retries":3}', "retries: expected an object, got a whole number", "retries"),
        ('{"labels":{"a":1}}', "labels.a: expected text, got a whole number", "labels.a"),
        ("[]", "the body: expected an object, got a list", ""),
    ],
)
def test_a_wrong_field_is_explained(body: str, message: str, field: str) -> None:
    """Publishers of jobs read "expected `array`, got `str`"."""
    assert explained(body) == (message, field)


def test_a_misspelled_field_within_another_one_gets_the_names_there() -> None:
    """The hint for `requird` of a parameter was `requires`, a field of jobs."""
    message, field = explained('{"env_vars":{"args":[{"name":"a","requird":true}]}}')
    assert field == "env_vars.args[0].requird"
    assert message == f"unknown field '{field}': did you mean required?"
    message, _ = explained('{"env_vars":{"PATH":"/bin"}}')
    assert message == "unknown field 'env_vars.PATH': known are secrets, args"


def test_a_misspelled_field_within_an_optional_one_gets_the_names_there() -> None:
    """The hint was "known are none"."""
    message, field = explained('{"steps":[{"name":"a","fan_out":{"paralel_max":1}}]}')
    assert message == f"unknown field '{field}': did you mean parallel_max?"


def test_a_missing_field_within_another_one_is_named_with_its_place() -> None:
    assert explained('{"env_vars":{"args":[{}]}}')[0] == "env_vars.args[0].name is required"


def test_a_value_that_is_not_a_choice_gets_the_choices() -> None:
    message, field = explained('{"env_vars":{"args":[{"name":"a","type":"int"}]}}')
    assert field == "env_vars.args[0].type"
    assert message == f"{field}: 'int' is not one of boolean, file, integer, number, string"


def explained(body: str) -> tuple[str, str]:
    """Return the error about a job."""
    with pytest.raises(msgspec.ValidationError) as rejected:
        msgspec.json.decode(body, type=JobBody)
    return explain_validation_error(str(rejected.value), JobBody, body.encode())
