"""Prints aligned tables.

A pipe gets all columns in full, one row a line, for `grep` and `awk`. On a terminal that is too
narrow, free text is shortened and the last columns are omitted, both with a mark. Identifiers are
always complete: the next command needs them.
"""

import sys
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from decube.cli.terminal.output import can_stdout_encode, print_line

_GAP: Final = "  "
_FREE_TEXT_WIDTH_MIN: Final = 12


@dataclass(frozen=True)
class Columns:
    """The header of a table, the most important columns first.

    The first `required` columns are always shown. The column `free_text` can be shortened.
    """

    names: tuple[str, ...]
    required: int
    free_text: str = ""


def print_table(columns: Columns | Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a header and rows. A plain list of column names is always shown in full."""
    if not isinstance(columns, Columns):
        columns = Columns(tuple(columns), len(columns))
    (header, *lines), omitted = format_table(columns, rows, _terminal_width())
    _print_header(header)
    for line in lines:
        print_line(line)
    if omitted:
        sys.stderr.write(f"(not shown here: {', '.join(omitted)}; -o json has everything)\n")


class StreamedTable:
    """Prints a table, and later rows in its columns.

    A longer cell widens its column from then on. A terminal then gets the header again.
    """

    def __init__(self, columns: Columns, rows: Sequence[Sequence[str]]) -> None:
        print_table(columns, rows)
        self._columns = columns
        self._widest = _widest_cells([columns.names, *rows])
        (self._header, _), _ = format_table(columns, [self._widest], _terminal_width())

    def print_row(self, row: Sequence[str], note: str = "") -> None:
        """Print one more row, with an optional note after it."""
        width = _terminal_width()
        (header, _, line), _ = format_table(self._columns, [self._widest, row], width)
        self._widest = _widest_cells([self._widest, row])
        if width is not None and header != self._header:
            self._header = header
            _print_header(header)
        print_line(f"{line}{_GAP}{note}" if note else line)


def _widest_cells(rows: Sequence[Sequence[str]]) -> list[str]:
    columns = zip(*rows, strict=True)
    return [max(map(escape_controls, column), key=text_width) for column in columns]


def _terminal_width() -> int | None:
    if not sys.stdout.isatty():
        return None
    import shutil  # it imports three compression libraries

    return shutil.get_terminal_size().columns


def _print_header(header: str) -> None:
    print_line(f"\x1b[1m{header}\x1b[0m" if sys.stdout.isatty() else header)


def format_table(
    columns: Columns, rows: Sequence[Sequence[str]], terminal_width: int | None
) -> tuple[list[str], Sequence[str]]:
    """Return the lines of a table with its header, and the columns that do not fit."""
    cells = [columns.names, *([escape_controls(cell) for cell in row] for row in rows)]
    widths = [max(text_width(row[index]) for row in cells) for index in range(len(columns.names))]
    if terminal_width is not None:
        widths = fit_column_widths(columns, widths, terminal_width)
    lines = [_GAP.join(map(_pad_cell, row, widths, strict=False)).rstrip() for row in cells]
    return lines, columns.names[len(widths) :]


def fit_column_widths(columns: Columns, widths: Sequence[int], terminal_width: int) -> list[int]:
    """Return the widths of the columns that fit on a terminal."""
    fitting = [
        min(width, _FREE_TEXT_WIDTH_MIN) if name == columns.free_text else width
        for name, width in zip(columns.names, widths, strict=True)
    ]

    def spare() -> int:
        return terminal_width - sum(fitting) - len(_GAP) * (len(fitting) - 1)

    while len(fitting) > columns.required and spare() < 0:
        fitting.pop()
    if columns.free_text in columns.names[: len(fitting)]:
        index = columns.names.index(columns.free_text)
        fitting[index] = min(widths[index], fitting[index] + max(0, spare()))
    return fitting


def text_width(text: str) -> int:
    """Return the display width of a string, in terminal columns."""
    if text.isascii():
        return len(text)
    return sum(
        0
        if unicodedata.combining(character)
        else 1 + (unicodedata.east_asian_width(character) in "WF")
        for character in text
    )


def truncate(text: str, width: int) -> str:
    """Truncate a string to `width` columns, with an ellipsis."""
    if text_width(text) <= width:
        return text
    mark = "…" if can_stdout_encode("…") else "..."
    while text and text_width(text) + len(mark) > width:
        text = text[:-1]
    return text + mark


def _pad_cell(cell: str, width: int) -> str:
    cut = truncate(cell, width)
    return cut + " " * (width - text_width(cut))


def escape_controls(cell: str) -> str:
    """Escape line breaks and control characters, which a terminal would interpret."""
    if cell.isprintable():
        return cell
    return "".join(
        character
        if character.isprintable() or "\udc80" <= character <= "\udcff"  # a byte of a path
        else character.encode("unicode_escape").decode()
        for character in cell
    )
