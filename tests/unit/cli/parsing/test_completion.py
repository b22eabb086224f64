"""Completion of commands, options and choices."""

from __future__ import annotations

import pytest

from decube.cli.completion_candidates import print_candidates


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("snap", ["snapshots"]),
        ("help snap", ["snapshots"]),
        ("pods upd", ["update"]),
        ("-n prod pods upd", ["update"]),
        ("-n prod snap", ["snapshots"]),
        ("pods list --out", ["--output"]),
        ("pods list -o j", ["json"]),
        ("pods list --output=j", ["json"]),
        ("completion install --no", ["--no-startup"]),
        ("completion print ", ["bash", "zsh", "fish"]),
        ("completion install --startup z", ["zsh"]),
        ("completion print zsh ", []),
        ("up --config ", []),
        ("unknown ", []),
    ],
)
def test_candidates(line: str, expected: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert print_candidates(["bash", f"decube {line}"]) == 0
    assert capsys.readouterr().out.split() == expected
