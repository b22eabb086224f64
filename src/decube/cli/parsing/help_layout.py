"""Lays out help for a terminal or a pipe: wrapped paragraphs, and panels of two columns."""

import contextlib
import math
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise, zip_longest
from typing import Final, Literal, NamedTuple

Style = Literal["", "bold", "cyan", "grey", "red", "bold red"]

_WIDTH_DEFAULT: Final = 80
_WIDTH_MIN: Final = 40
_LABEL_SHARE_MAX: Final = 0.35
_GAP: Final = "  "


class Span(NamedTuple):
    """Text in one style."""

    text: str
    style: Style = ""


class Row(NamedTuple):
    """A command or an argument in a panel. Spaces separate the parts of its description."""

    label: str
    description: list[Span]
    is_required: bool = False


class Screen(NamedTuple):
    """The width of the output, and the ANSI code of each style that it shows."""

    width: int
    codes: Mapping[Style, str]

    def paragraph(self, spans: Sequence[Span]) -> list[str]:
        """Return the lines of a paragraph."""
        return [self._paint(*line) for line in _wrap(spans, self.width)]

    def panel(self, title: str, rows: Sequence[Row]) -> Iterator[str]:
        """Yield the lines of a box. If a row is required, a first column marks it."""
        labels = [_wrap_label(row.label, math.ceil(self.width * _LABEL_SHARE_MAX)) for row in rows]
        label_width = max(len(line) for label in labels for line in label)
        has_marks = any(row.is_required for row in rows)
        text_width = self.width - len(f"│ {f'*{_GAP}' * has_marks}{_GAP} │") - label_width
        yield f"╭─ {title} ".ljust(self.width - 1, "─") + "╮"
        for row, label in zip(rows, labels, strict=True):
            spans = [span for part in row.description for span in (Span(" "), part)][1:]
            marks = ["*" if row.is_required else " "]
            for mark, name, text in zip_longest(marks, label, _wrap(spans, text_width)):
                cells = _cell(mark, 1, "bold red") if has_marks else []
                cells += [*_cell(name, label_width, "cyan"), *(text or ())]
                padding = text_width - sum(len(span.text) for span in text or ())
                yield f"│ {self._paint(*cells)}{' ' * padding} │"
        yield "╰".ljust(self.width - 1, "─") + "╯"

    def _paint(self, *spans: Span) -> str:
        return "".join(
            f"\x1b[{self.codes[style]}m{text}\x1b[0m" if style in self.codes else text
            for text, style in spans
        )


def detect_screen() -> Screen | None:
    """Describe standard output; None if it is too narrow for panels or cannot show their frames."""
    if sys.stdout is None or not (sys.stdout.encoding or "utf-8").lower().startswith("utf"):
        return None
    is_terminal = _is_terminal()
    if is_terminal and os.environ.get("TERM", "").lower() in ("dumb", "unknown"):
        return None
    width = _terminal_width()
    return Screen(width, _style_codes() if is_terminal else {}) if width >= _WIDTH_MIN else None


def _is_terminal() -> bool:
    if (compatible := os.environ.get("TTY_COMPATIBLE")) in ("0", "1"):
        return compatible == "1"
    forced = os.environ.get("FORCE_COLOR")
    return sys.stdout.isatty() if forced is None else bool(forced)


def _terminal_width() -> int:
    if (columns := os.environ.get("COLUMNS", "")).isdecimal():
        return int(columns)
    for descriptor in range(3):  # also if the output goes to a pager
        with contextlib.suppress(OSError):
            return os.get_terminal_size(descriptor).columns or _WIDTH_DEFAULT
    return _WIDTH_DEFAULT


def _style_codes() -> dict[Style, str]:
    if os.environ.get("NO_COLOR"):
        return {"bold": "1", "bold red": "1"}
    has_true_color = os.environ.get("COLORTERM", "").lower() in ("truecolor", "24bit")
    has_256_colors = os.environ.get("TERM", "").lower().endswith(("256color", "kitty"))
    grey = "38;5;246" if has_true_color or has_256_colors else "37"
    return {"bold": "1", "bold red": "1;31", "red": "31", "cyan": "36", "grey": grey}


def _cell(text: str | None, width: int, style: Style) -> list[Span]:
    if text is None:
        return [Span(" " * width + _GAP, style)]
    return [Span(text.ljust(width), style), Span(_GAP, style)]


def _wrap(spans: Sequence[Span], width: int) -> Iterator[list[Span]]:
    """Yield the lines of a text. Each keeps the spaces after its last word that fit."""
    text = "".join(span.text for span in spans)
    starts = [0]
    for word in re.finditer(r"(\s*\S+)\s*", text):
        if len(word[1]) > width:
            starts += [start for start in range(word.start(), word.end(), width) if start]
        elif word.end(1) - starts[-1] > width:
            starts.append(word.start())
    for start, end in pairwise([*starts, len(text)]):
        yield list(_slice(spans, start, min(end, start + width)))


def _slice(spans: Sequence[Span], start: int, end: int) -> Iterator[Span]:
    for text, style in spans:
        if part := text[max(start, 0) : max(end, 0)]:
            yield Span(part, style)
        start, end = start - len(text), end - len(text)


def _wrap_label(label: str, width: int) -> list[str]:
    """Return the lines of a label, the later ones indented."""
    lines: list[str] = []
    for word in label.split():
        if lines and len(f"{lines[-1]} {word}") <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(_GAP + word if lines else word)
        while len(lines[-1]) > width:
            lines[-1:] = [lines[-1][:width], _GAP + lines[-1][width:]]
    return lines
