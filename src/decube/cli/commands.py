"""Finds the command of a command line, and runs it or prints its help."""

import os
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from decube.cli.command_list import app
from decube.cli.parsing.binding import bind_arguments
from decube.cli.parsing.declarations import HELP_FLAGS
from decube.cli.parsing.signature import read_arguments
from decube.kit.errors import DecubeError, Invalid

LEADING_OPTIONS: Final = (
    "--address",
    "--timeout",
    "--cacert",
    "--cert",
    "--key",
    "--token-file",
    "--endpoints",
    "--namespace",
    "-n",
    "--output",
    "-o",
)
"""Options with one value that can be written before the command, as in kubectl."""


def run_command(arguments: Sequence[str]) -> int:
    """Parse and run a command; return its exit code. Raises `DecubeError`."""
    arguments = move_options_after_subcommand(arguments)
    reject_unknown_command(arguments)
    try:
        result = _parse_and_run(arguments)
    except DecubeError as error:
        from decube.cli.other_meanings import add_pointer_for_arguments

        add_pointer_for_arguments(error, arguments)
        raise
    return result if isinstance(result, int) else 0


def _parse_and_run(arguments: Sequence[str]) -> object:
    command, rest = app.split(arguments)
    if command.default_command is None or set(HELP_FLAGS) & set(takewhile("--".__ne__, rest)):
        if (text := _help_for(arguments)) is not None:
            print(text)
            return 0
    else:
        for argument in read_arguments(command.default_command):
            if os.environ.get(name := argument.settings.get("env_var", "")) == "":
                del os.environ[name]  # scripts write an empty variable for one that is not set
        if (call := bind_arguments(command.default_command, rest)) is not None:
            return call()
    from decube.cli.usage_errors import run_with_cyclopts

    return run_with_cyclopts(arguments)


def _help_for(arguments: Sequence[str]) -> str | None:
    """Return the help of the named command, or None for a mistake or an unusual terminal."""
    from decube.cli.parsing.help import format_help
    from decube.cli.parsing.help_layout import detect_screen

    words = [word for word in arguments if word not in HELP_FLAGS]
    command, rest = app.split(words)
    if (rest and command.default_command is None) or (screen := detect_screen()) is None:
        return None
    return format_help(command, [app.name, *words[: len(words) - len(rest)]], screen)


def reject_unknown_command(arguments: Sequence[str]) -> None:
    """Raise `Invalid` with the nearest command, if a word stands where a command must be."""
    group, rest = app.split(arguments)
    if not rest or rest[0].startswith("-") or not group.subcommands:
        return
    if any(flag in rest for flag in HELP_FLAGS):
        return
    if group.default_command is not None and any(
        argument.is_positional for argument in read_arguments(group.default_command)
    ):
        return
    from decube.cli.suggestions import suggest_command

    words = arguments[: -len(rest)]
    suggestion = suggest_command(words, rest[0], list(group))
    listing = f"`{' '.join(['decube', *words])} --help` lists the commands"
    raise Invalid(f'unknown command "{rest[0]}"', hint=suggestion or listing)


def move_options_after_subcommand(arguments: Sequence[str]) -> list[str]:
    """Move options written before the subcommand to after it. Raises `Invalid`."""
    command: list[str] = []
    options: list[str] = []
    rest = list(arguments)
    group = app
    while rest:
        if rest[0] in group:
            command.append(rest.pop(0))
            group = group[command[-1]]
        elif rest[0].partition("=")[0] in LEADING_OPTIONS and group.subcommands:
            option = rest.pop(0)
            options.append(option)
            if "=" not in option:
                if not rest:
                    raise Invalid(f"{option} needs a value", field=option)
                options.append(rest.pop(0))
        else:
            break
    if options and not command and not rest:
        raise Invalid(
            f"a command is missing after {options[0]}", hint="`decube --help` lists the commands"
        )
    if rest and not rest[0].startswith("-") and group.subcommands:
        command.append(rest.pop(0))  # an unknown command, which the error must name
    return [*command, *options, *rest] if command else [*rest, *options]
