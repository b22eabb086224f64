"""Every command has an example in its help, and output for scripts."""

from __future__ import annotations

import inspect
import re
from typing import TYPE_CHECKING

import pytest

from decube.cli.command_list import SUMMARIES, app
from decube.cli.commands import run_command
from decube.cli.parsing.groups import subcommands

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cyclopts import App

# They run a process, or print a text in a format of its own.
WITHOUT_OUTPUT = {
    "apps cp",
    "apps exec",
    "apps logs",
    "apps run",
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
    names = subcommands(group)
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


def test_the_list_of_commands_has_their_names_and_summaries() -> None:
    paragraphs = {name: app[name].help.partition("\n\n")[0] for name in subcommands(app)}
    assert {name: " ".join(text.split()) for name, text in paragraphs.items()} == SUMMARIES


def test_no_command_has_the_version_flag_of_cyclopts() -> None:
    """It would take `--version` from the program in `decube leases run --name a tool --version`."""

    def check(group: App) -> None:
        assert not group.version_flags, f"{group.name} needs version_flags=[]"
        for name in subcommands(group):
            check(group[name])

    check(app)


def test_help_shows_the_daily_commands_and_the_way_to_all(
    capsys: pytest.CaptureFixture[str],
) -> None:
    run_command(["--help"])
    shown = capsys.readouterr().out
    names = re.findall(r"^│ ([a-z]\S*)", shown, re.MULTILINE)
    assert len(names) == 15
    assert "deploy" in names
    assert "`decube --help --all`" in shown


def test_help_lists_commands_by_task(capsys: pytest.CaptureFixture[str]) -> None:
    run_command(["--help", "--all"])
    shown = capsys.readouterr().out
    groups = re.findall("╭─ (.*?) ─", shown)
    assert (groups[0], groups[-1]) == ("Get started", "Migration and compatibility")
    assert re.findall(r"^│ ([a-z]\S*)", shown, re.MULTILINE) == subcommands(app)


@pytest.mark.parametrize("path", sorted(set(COMMANDS) - WITHOUT_OUTPUT))
def test_each_command_can_print_json(path: str) -> None:
    """Deletions, uploads and certificates had no output for scripts."""
    assert "output" in inspect.signature(COMMANDS[path]).parameters
