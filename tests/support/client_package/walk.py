"""Runs each command of the tree and its help, and prints the exit codes and errors as JSON.

The commands can reach only a closed port of this process, and cannot start programs.
"""

from __future__ import annotations

import io
import json
import os
import socket
import sys
import traceback
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

from decube.cli.command_list import app
from decube.cli.main import run
from decube.cli.parsing.groups import subcommands

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cyclopts import App


def commands(group: App, words: list[str]) -> Iterator[tuple[list[str], App]]:
    yield words, group
    for name in subcommands(group):
        yield from commands(group[name], [*words, name])


def required_arguments(command: App) -> Iterator[str]:
    """Yield a value for each required parameter, which is also a number and a file."""
    for argument in command.assemble_argument_collection():
        if argument.required and not argument.children:
            value = next(iter(argument.get_choices() or ()), "1")
            is_option = argument.index is None and not argument.is_var_positional()
            yield from (argument.name, value) if is_option else (value,)


def outcome(arguments: list[str]) -> tuple[int | None, str]:
    output, errors = io.TextIOWrapper(io.BytesIO(), "utf-8"), io.StringIO()
    try:
        with redirect_stdout(output), redirect_stderr(errors):
            return run(arguments), errors.getvalue()
    except Exception:  # noqa: BLE001 - it is reported
        return None, traceback.format_exc()


def main() -> None:
    closed = socket.socket()
    closed.bind(("127.0.0.1", 0))
    own = closed.getsockname()
    os.environ["DECUBE_ADDRESS"] = f"127.0.0.1:{own[1]}"
    more = json.loads(os.path.expandvars(sys.argv[1]))
    Path("1").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}", "utf-8")

    def confine(event: str, values: tuple[Any, ...]) -> None:
        is_elsewhere = (event == "socket.connect" and values[1] != own) or (
            event == "socket.getaddrinfo" and values[0] != own[0]
        )
        if is_elsewhere or event in ("subprocess.Popen", "os.fork", "os.exec"):
            raise PermissionError(f"the test forbids {event}")

    sys.addaudithook(confine)
    results = {}
    for words, command in commands(app, []):
        name = " ".join(words)
        results[f"{name} --help"] = outcome([*words, "--help"])
        if command.default_command is not None:
            given = more[name].split() if name in more else required_arguments(command)
            results[name] = outcome([*words, *given])
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main()
