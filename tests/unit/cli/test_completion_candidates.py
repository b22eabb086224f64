"""Completion of names and ids: which words are completed, and how bash gets them."""

from __future__ import annotations

from functools import reduce
from typing import TYPE_CHECKING

import pytest

from decube.cli.command_list import app
from decube.cli.completion_candidates import (
    COMMANDS,
    FLAGS,
    CommandLine,
    print_candidates,
    quote_for_bash,
    split_bash_line,
)

if TYPE_CHECKING:
    from cyclopts import App


def test_the_options_before_the_cursor_are_read() -> None:
    typed = CommandLine.parse(["--address", "X", "pods", "delete", "a", "-n", "prod", "--yes", "w"])
    assert typed.arguments == ["pods", "delete", "a"]
    assert typed.options == {"--address": "X", "--namespace": "prod"}
    assert (typed.current, typed.option) == ("w", "")
    assert CommandLine.parse(["pods", "list", "-n", "st"]).option == "--namespace"
    split = CommandLine.parse(["pods", "list", "--namespace=st"])
    assert (split.option, split.current) == ("--namespace", "st")


def test_flags_are_those_of_the_completed_commands() -> None:
    """An unknown flag would hide the name after it."""

    def of(group: App, name: str) -> App:
        return group[name]

    found = set()
    for names in COMMANDS:
        for argument in reduce(of, names, app).assemble_argument_collection():
            if argument.token_count()[0] == 0:
                found |= {name for name in argument.names if name.startswith("-")}
    assert {name for name in found if not name.startswith("--no-")} <= FLAGS


@pytest.mark.parametrize(
    ("line", "words", "quote"),
    [
        ("decube pods get w", ["pods", "get", "w"], ""),
        ("decube pods get ", ["pods", "get", ""], ""),
        ('decube snapshots get "my sn', ["snapshots", "get", "my sn"], '"'),
        ("decube snapshots get my\\ sn", ["snapshots", "get", "my sn"], ""),
        ("decube snapshots get 'it", ["snapshots", "get", "it"], "'"),
    ],
)
def test_a_line_of_bash_is_split_up_to_the_cursor(line: str, words: list[str], quote: str) -> None:
    assert split_bash_line(line) == (words, quote)


def test_a_name_is_quoted_so_that_the_shell_runs_nothing() -> None:
    assert quote_for_bash("a b;$(rm) 'x'", "a", "") == r"a\ b\;\$\(rm\)\ \'x\'"
    assert quote_for_bash('a "b" $x', "a", '"') == r"a \"b\" \$x"
    assert quote_for_bash("a:bc", "a:b", "") == "bc"  # bash replaces the part after the colon


def test_completion_prints_nothing_without_a_server(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DECUBE_ADDRESS", "127.0.0.1:1")
    for words in (["pods", "get", ""], ["leases", "get", ""], ["pods", "list", "-n", ""]):
        assert print_candidates(["words", *words]) == 0
    assert print_candidates(["bash", "decube snapshots get "]) == 0
    printed = capsys.readouterr()
    assert (printed.out, printed.err) == ("", "")
