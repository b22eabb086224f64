"""What a job may declare about outputs and files, and what its patterns select."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.jobs.definitions.validation import validate_job
from decube.jobs.file_names import is_declared, selects
from decube.jobs.types import Job
from decube.kit.errors import Invalid

ON_KUBERNETES = {"runtime": "kubernetes"}


def validate(**fields: Any) -> None:  # noqa: ANN401 - of a job
    job = {"metadata": {"name": "build"}, "spec": {"command": ["true"], **fields}}
    validate_job(msgspec.convert(job, Job))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"outputs": ["A-B"]}, "not the name of a variable"),
        ({"results": ["../a"]}, "not a relative path"),
        ({"command": ["sh", "-c", "cp a $DECUBE_RESULTS/"]}, "only if results lists"),
        ({"command": ["sh", "-c", "echo A=1 >${DECUBE_OUTPUTS}"]}, "only if outputs lists"),
        ({"env_vars": {"args": [{"name": "a", "type": "file", "secret": True}]}}, "not encrypted"),
        ({"env_vars": {"args": [{"name": "a", "type": "file", "default": "b"}]}}, "has no default"),
        ({"results": ["app"], "requires": ON_KUBERNETES}, "result .app. cannot be transferred"),
        (
            {"env_vars": {"args": [{"name": "a", "type": "file"}]}, "requires": ON_KUBERNETES},
            "file parameter a cannot be transferred on the runtime kubernetes",
        ),
    ],
)
def test_an_invalid_declaration_is_rejected(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(Invalid, match=message):
        validate(**fields)


def test_a_script_may_fall_back_without_the_variable() -> None:
    validate(command=["sh", "-c", "echo A=1 >>${DECUBE_OUTPUTS:-/dev/null}"])


@pytest.mark.parametrize(
    ("pattern", "is_selected"),
    [("out", True), ("out/*.xml", True), ("out/[1].xml", True), ("*.xml", False), ("o", False)],
)
def test_a_pattern_selects_files_and_directories(pattern: str, *, is_selected: bool) -> None:
    assert selects(pattern, "out/[1].xml") is is_selected


def test_an_input_is_declared_if_its_pattern_overlaps_a_result() -> None:
    """Two patterns with wildcards only counted if one matched the text of the other."""
    assert all(is_declared(pattern, ["a/*.xml"]) for pattern in ("a/unit-*", "*/b.xml", "a"))
    assert not any(is_declared(pattern, ["a/*.xml"]) for pattern in ("a/*.txt", "a/b", "b*/*"))
