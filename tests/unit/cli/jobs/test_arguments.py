"""The arguments of runs and schedules, as they are typed or written in a file."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.cli.jobs.arguments import parse_argument_lists, parse_arguments, read_argument_file
from decube.cli.jobs.job_files import read_jobs
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


def test_values_can_contain_everything() -> None:
    assert parse_arguments(["a=b=c,d", "e=\n"]) == {"a": "b=c,d", "e": "\n"}
    assert parse_argument_lists(["a=b=c,d,e=f", "g=,"]) == {"a": "b=c,d", "e": "f", "g": ","}


@pytest.mark.parametrize("words", [["a"], ["=a"], ["a=1", "a=2"]])
def test_a_mistake_is_rejected(words: list[str]) -> None:
    """A schedule took the last of two values without notice."""
    with pytest.raises(Invalid):
        parse_arguments(words)


def test_the_template_of_a_job_without_parameters_can_be_used(tmp_path: Path) -> None:
    """It has only a comment, and was rejected."""
    file = tmp_path / "values.yaml"
    file.write_text("# Parameters of the job hello.\n")
    assert read_argument_file(file) == {}
    file.write_text("version: 1.10\nempty:\nname: Zoë\n", encoding="utf-16")
    assert read_argument_file(file) == {"version": "1.10", "name": "Zoë"}


def test_a_file_gives_the_same_values_as_the_command_line(tmp_path: Path) -> None:
    """`scope: ""` was left out, so the job got the default."""
    file = tmp_path / "values.yaml"
    file.write_text('scope: ""\nmode: 0600\nat: 1:30\ndry: no\ntext: "null"\nunset:\n')
    words = ["scope=", "mode=0600", "at=1:30", "dry=no", "text=null"]
    assert read_argument_file(file) == parse_arguments(words)
    file.write_text('{"scope": "", "count": 1.50}')
    assert read_argument_file(file) == {"scope": "", "count": "1.50"}


@pytest.mark.parametrize(
    "value", ["!Xk29pq", "!!Xk29pq", "! Xk29pq", "&Xk29pq", "*Xk29pq", "#Xk29pq"]
)
def test_a_value_that_yaml_would_drop_is_rejected(tmp_path: Path, value: str) -> None:
    """The job silently got an empty password, or the default."""
    (file := tmp_path / "values.yaml").write_text(f"first: 1\ntext: {value}\n")
    with pytest.raises(Invalid, match=r"values\.yaml:2: the value") as raised:
        read_argument_file(file)
    assert "Xk29pq" not in raised.value.message
    file.write_text(f"text: '{value}'\n")
    assert read_argument_file(file) == {"text": value}


@pytest.mark.parametrize("value", ["3 #three", "&unused 3", "!unsafe '3'"])
def test_a_value_with_other_syntax_around_it_gets_only_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], value: str
) -> None:
    """Such files work with released versions."""
    (file := tmp_path / "values.yaml").write_text(f"name: a\ndescription: {value}\n")
    assert read_argument_file(file)["description"] == read_jobs(file)[0].job["description"] == "3"
    assert capsys.readouterr().err.count("values.yaml:2: the value") == 2


def test_texts_that_look_like_other_types_stay_texts(tmp_path: Path) -> None:
    plain = dict(zip("abcdef", ("01", "no", "1e3", "2026-01-31", "a#b", "1_000"), strict=True))
    lines = [f"{name}: {value}  # a comment\n" for name, value in plain.items()]
    lines += ["g: &same 'end '\n", "h: *same\n", "i: !!str 5\n", "j: |\n  two \n  lines\n"]
    (file := tmp_path / "values.yaml").write_text("".join(lines))
    others = {"g": "end ", "h": "end ", "i": "5", "j": "two \nlines\n"}
    assert read_argument_file(file) == plain | others


def test_a_job_file_loses_no_text_either(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (file := tmp_path / "job.yaml").write_text("name: a\ncommand:\n- echo\n- !Xk29pq\n")
    with pytest.raises(Invalid, match=r"job\.yaml:4: the value begins with !"):
        read_jobs(file)
    file.write_text("name: a\ncommand: [ls]\ndescription: fixes #12\n")
    assert read_jobs(file)[0].job["description"] == "fixes"
    assert "job.yaml:3: the value has a # after a space" in capsys.readouterr().err


@pytest.mark.parametrize(("text", "value"), [("scope: ~", "~"), ('{"scope": null}', "null")])
def test_null_is_a_text_with_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, value: str
) -> None:
    """It was rejected, which stopped pipelines with existing files."""
    (file := tmp_path / "values.yaml").write_text(text)
    assert read_argument_file(file) == {"scope": value}
    assert f'values.yaml:1: scope gets the text "{value}"' in capsys.readouterr().err
