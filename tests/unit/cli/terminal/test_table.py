"""Tables keep identifiers complete, whatever the width of the terminal."""

from __future__ import annotations

import sys

import pytest

from decube.cli.terminal.table import (
    Columns,
    StreamedTable,
    fit_column_widths,
    print_table,
    text_width,
    truncate,
)

COLUMNS = Columns(("ID", "NAME", "LABELS", "CREATED"), required=2, free_text="LABELS")
ROW = ("snap-20260131T120000000Z-1f2e3d4c", "before-upgrade", "app=web,tier=front,x=y", "2026")


@pytest.mark.parametrize("width", [200, 80, 70, 50, 10])
def test_identifiers_are_complete_on_every_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], width: int
) -> None:
    """At 80 columns the list of snapshots had no ids, and names of pods were cut."""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", str(width))
    print_table(COLUMNS, [ROW])
    printed = capsys.readouterr()
    head, line = printed.out.splitlines()
    assert line.split()[:2] == list(ROW[:2])
    assert ("CREATED" in head) == ("CREATED" not in printed.err)
    assert text_width(line) <= max(width, len(ROW[0]) + 2 + len(ROW[1]))


def test_free_text_is_shortened_with_a_mark_before_a_column_is_left_out() -> None:
    widths = [len(cell) for cell in ROW]
    assert fit_column_widths(COLUMNS, widths, 200) == widths
    assert fit_column_widths(COLUMNS, widths, 75) == [33, 14, 18, 4]
    assert fit_column_widths(COLUMNS, widths, 65) == [33, 14, 14]
    assert truncate("app=web,tier=front", 8) == "app=web…"


def test_a_pipe_gets_everything_and_one_line_for_each_row(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", "10")
    print_table(COLUMNS, [(*ROW[:3], "a\nb\x1b[31m")])
    printed = capsys.readouterr()
    assert printed.out.splitlines()[1].split() == [*ROW[:3], r"a\nb\x1b[31m"]
    assert printed.err == ""


def test_wide_characters_do_not_shift_the_next_column(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(("A", "B"), [("日本", "x"), ("abcd", "x")])
    assert capsys.readouterr().out.splitlines()[1:] == ["日本  x", "abcd  x"]


def test_later_rows_have_the_columns_of_the_last_header(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Rows of `get --watch` ignored the widths of the header, and the width of the terminal."""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "16")
    table = StreamedTable(Columns(("NAME", "READY", "RESTARTS"), 1), [])
    for name in ("a", "longer", "b"):
        table.print_row((name, "1/1", "0"))
    printed = capsys.readouterr().out.replace("\x1b[1m", "").replace("\x1b[0m", "")
    assert printed == "NAME  READY\na     1/1\nNAME    READY\nlonger  1/1\nb       1/1\n"
