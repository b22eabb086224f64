"""The files of `decube jobs create`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.cli.jobs.job_files import read_jobs
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

JOB = """\
name: 2026
description: 2026-01-31
command: [sleep, 1.10]
labels: {name: on, zone:}
max_running_by_label: {name: 1}
timeout_seconds: 60
env_vars:
  args:
    - {name: count, required: true, type: integer, default: 3, choices: [3, 0x10]}
    - {name: dry, type: boolean, default: true}
    - {name: none, default: }
"""


def test_texts_need_no_quotes(tmp_path: Path) -> None:
    """`default: 3` was rejected, although each value is a text."""
    file = tmp_path / "job.yaml"
    file.write_text(JOB)
    ((job, _),) = read_jobs(file)
    count, dry, none = job.pop("env_vars")["args"]
    assert job == {
        "name": "2026",
        "description": "2026-01-31",
        "command": ["sleep", "1.10"],
        "labels": {"name": "on", "zone": None},
        "max_running_by_label": {"name": 1},
        "timeout_seconds": 60,
    }
    assert (count["required"], count["default"], count["choices"]) == (True, "3", ["3", "0x10"])
    assert (dry["default"], none["default"]) == ("true", None)


@pytest.mark.parametrize(
    ("text", "field", "remedy"),
    [
        ("steps:\n- name: a\n  command: [ls]\n  fan_out:", "steps[0].fan_out", "fan_out: {}"),
        ("steps:\n- name: a\n  command: [ls]\n  approval:", "steps[0].approval", "groups"),
        ("steps: [3, {name: a, command: ls -l}]", "steps[1].command", "[sh, -c, "),
        ("command: ls -l", "command", "[sh, -c, "),
    ],
)
def test_a_typical_mistake_gets_its_remedy(
    tmp_path: Path, text: str, field: str, remedy: str
) -> None:
    """A step with a bare `fan_out:` ran on one machine, and one with `approval:` at once."""
    file = tmp_path / "job.yaml"
    file.write_text(f"name: a\n{text}\n")
    with pytest.raises(Invalid) as raised:
        read_jobs(file)
    assert raised.value.field == field
    assert remedy in str(raised.value.details["hint"])


def test_json_may_have_numbers_for_texts(tmp_path: Path) -> None:
    file = tmp_path / "job.json"
    file.write_text('{"name": "a", "env_vars": {"args": [{"name": "b", "default": 3}]}}')
    ((job, _),) = read_jobs(file)
    assert job["env_vars"]["args"][0]["default"] == "3"


@pytest.mark.parametrize("text", ["priority: 2026-01-31", "cpus: .inf"])
def test_a_value_that_json_does_not_have_is_rejected(tmp_path: Path, text: str) -> None:
    file = tmp_path / "job.yaml"
    file.write_text(f"name: a\n{text}\n")
    with pytest.raises(Invalid, match=text.partition(":")[0]):
        read_jobs(file)


@pytest.mark.parametrize(
    ("text", "fields", "cause"),
    [
        ("timeout_seconds: 0600", {"timeout_seconds": 384}, "octal"),
        ("retries: {exit_codes: [010]}", {"retries": {"exit_codes": [8]}}, "octal"),
        ("timeout_seconds: 1:30", {"timeout_seconds": 90}, "base 60"),
    ],
)
def test_a_number_that_yaml_reads_differently_gets_a_warning(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    text: str,
    fields: dict[str, object],
    cause: str,
) -> None:
    """0600 seconds were 384 silently, and then rejected."""
    file = tmp_path / "job.yaml"
    file.write_text(f"name: a\ncommand: [chmod, 0600]\npriority: 05\n{text}\n")
    (read,) = read_jobs(file)
    assert read.job == {"name": "a", "command": ["chmod", "0600"], "priority": 5, **fields}
    warning, hint = capsys.readouterr().err.splitlines()
    assert ("job.yaml:4: " in warning, cause in hint) == (True, True)
