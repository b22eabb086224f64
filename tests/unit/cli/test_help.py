"""Every command has an example in its help, and output for scripts."""

from __future__ import annotations

import inspect
import re
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from decube.cli.commands import app

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cyclopts import App

# They run a process, or print a text in a format of its own.
WITHOUT_OUTPUT = {
    "cluster run",
    "cluster version",
    "cluster completion",
    "up",
    "dev envtest-assets",
    "jobs template",
    "agent",
    "executor start",
    "simulate nodes",
    "simulate runtime",
    "jobs logs",
    "jobs getlogs",
    "leases run",
    "logs",
    "exec",
    "config default",
    "config schema",
    "completion print",
    "completion install",
}


def commands(group: App, path: str = "") -> Iterator[tuple[str, Callable[..., object]]]:
    names = [name for name in group if not name.startswith("-")]
    for name in names:
        yield from commands(group[name], f"{path} {name}".strip())
    if not names:
        assert group.default_command is not None, path
        yield path, group.default_command


COMMANDS = dict(commands(app))


@pytest.mark.parametrize("path", COMMANDS)
def test_the_help_of_each_command_has_an_example(path: str) -> None:
    text = inspect.getdoc(COMMANDS[path]) or ""
    assert f"decube {path}" in text.partition("For example:")[2]


@pytest.mark.parametrize("typed", [[], ["--help"], ["jobs"], ["jobs", "--help"]], ids=" ".join)
def test_help_describes_each_listed_command(typed: list[str]) -> None:
    """Commands that were not imported yet were listed without a description."""
    program = "import sys; from decube.cli.main import run; run(sys.argv[1:])"
    command = [sys.executable, "-c", program, *typed]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    listed = done.stdout.splitlines()
    # The next lines of a description are indented.
    rows = [line.strip("│ ") for line in listed if re.match("│ [a-z]", line)]
    assert rows
    assert [row for row in rows if " " not in row] == []


def test_help_lists_commands_by_task(capsys: pytest.CaptureFixture[str]) -> None:
    app.help_print([])
    shown = capsys.readouterr().out
    groups = re.findall("╭─ (.*?) ─", shown)
    assert (groups[0], groups[-1]) == ("Get started", "Migration and compatibility")
    assert re.findall(r"^│ ([a-z]\S*)", shown, re.MULTILINE) == [
        name for name in app if not name.startswith("-")
    ]


@pytest.mark.parametrize("path", sorted(set(COMMANDS) - WITHOUT_OUTPUT))
def test_each_command_can_print_json(path: str) -> None:
    """Deletions, uploads and certificates had no output for scripts."""
    assert "output" in inspect.signature(COMMANDS[path]).parameters
