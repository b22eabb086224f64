"""For every command, our parser and our help give the same results as cyclopts."""

from __future__ import annotations

import contextlib
import inspect
import io
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from rich.console import Console

from decube.cli.command_list import app
from decube.cli.parsing.binding import bind_arguments
from decube.cli.parsing.cyclopts_app import to_cyclopts
from decube.cli.parsing.help import format_help
from decube.cli.parsing.help_layout import detect_screen
from decube.cli.parsing.signature import Argument, read_arguments
from decube.kit.durations import Duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    import cyclopts

    from decube.cli.parsing.declarations import App

# All have 256 colours or none: rich keeps the first code that it finds for a style.
TERMINALS = [
    {"COLUMNS": "80"},
    {"COLUMNS": "41", "FORCE_COLOR": "1", "TERM": "xterm-256color"},
    {"COLUMNS": "133", "TTY_COMPATIBLE": "1", "TERM": "xterm", "COLORTERM": "truecolor"},
    {"COLUMNS": "60", "FORCE_COLOR": "1", "TERM": "xterm", "NO_COLOR": "1"},
]
SAMPLES = {int: "3", Path: "a/b", Duration: "90s"}


def paths(group: App) -> Iterator[list[str]]:
    yield []
    for name in group:
        yield from ([name, *path] for path in paths(group[name]))


@pytest.fixture(scope="module")
def parser() -> cyclopts.App:
    return to_cyclopts(app)


@pytest.mark.parametrize("terminal", TERMINALS, ids=lambda terminal: terminal["COLUMNS"])
def test_help_is_the_same(
    parser: cyclopts.App, monkeypatch: pytest.MonkeyPatch, terminal: dict[str, str]
) -> None:
    for name in set().union(*TERMINALS):
        monkeypatch.delenv(name, raising=False)
    for name, value in terminal.items():
        monkeypatch.setenv(name, value)
    # cyclopts is slow, so each terminal gets a share of the commands.
    for path in list(paths(app))[TERMINALS.index(terminal) :: len(TERMINALS)]:
        with contextlib.redirect_stdout(io.StringIO()) as expected:
            screen = detect_screen()
            parser.help_print(path, console=Console())
        assert screen is not None
        text = format_help(app.split(path)[0], ["decube", *path], screen)
        assert text + "\n" == expected.getvalue(), (path, terminal)


def words_for(argument: Argument) -> list[str]:
    value = str(next(iter(argument.choices), SAMPLES.get(argument.value_type, "text")))
    if argument.is_positional:
        return [value] * (1 + argument.is_variadic)
    if argument.value_type is bool:
        return [(argument.negative_names or argument.names)[0]]
    return [argument.names[-1], value] * (1 + argument.is_repeatable)


def is_bound_alike(parser: cyclopts.App, words: list[str]) -> bool:
    """Return whether our parser accepts the words, and assert that cyclopts then agrees."""
    command, rest = app.split(words)
    call = bind_arguments(command.default_command, rest)
    if call is None:
        return False
    _, expected, _ = parser.parse_args(words, exit_on_error=False, print_error=False)
    actual = inspect.signature(call.func).bind(*call.args, **call.keywords)
    # cyclopts has subclasses of the option sets, which are equal only as text.
    assert repr(dict(actual.arguments)) == repr(dict(expected.arguments)), words
    return True


def test_all_arguments_of_each_command_are_bound_alike(parser: cyclopts.App) -> None:
    for path in paths(app):
        if function := app.split(path)[0].default_command:
            words = [word for argument in read_arguments(function) for word in words_for(argument)]
            assert is_bound_alike(parser, [*path, *words]), path


@pytest.mark.parametrize(
    "typed",
    [
        "get",
        "get pods -ojson web -nprod --selector=a=b -Aw",
        "get --field-selector= -o=yaml pods",
        "exec -it web -- sh -c -- --help",
        "apply -f - -f b --timeout=1m",
        "kv put -- -a -1",
        "kv get a --limit 007 --endpoints x",
        "delete pods a --no-wait",
        "pods create a -n b",
    ],
)
def test_usual_spellings_are_bound_alike(
    parser: cyclopts.App, monkeypatch: pytest.MonkeyPatch, typed: str
) -> None:
    monkeypatch.setenv("DECUBE_ENDPOINTS", "a,b")
    monkeypatch.setenv("DECUBE_CACERT", "ca.crt")
    assert is_bound_alike(parser, typed.split())


@pytest.mark.parametrize(
    "typed",
    [
        *("get -", "get -n", "get -n -A", "get -n a -n b", "get -AA", "get -Ax", "get -A-watch"),
        *("get --watch=no", "get -o xml", "get --timeout 0s", "get --cacert none", "get \udcff"),
        *("kv get", "kv get a b c", "kv get a --limit 0x10", f"kv get a --rev {2**63}"),
        *("apply -f []", "migrate --from a", "run busybox -c date"),
    ],
    ids=ascii,
)
def test_mistakes_and_rare_spellings_are_left_to_cyclopts(parser: cyclopts.App, typed: str) -> None:
    assert not is_bound_alike(parser, typed.split())
