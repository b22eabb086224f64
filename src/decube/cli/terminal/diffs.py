"""Formats differences of texts, in colour on a terminal."""

import difflib
import os
import sys
from typing import Final

_STYLES: Final = {"+": "32", "-": "31", "@": "36"}
_CONTEXT_LINES: Final = 2
_COMPARISONS_MAX: Final = 4_000_000
"""Beyond this, the changed part counts as removed and added: difflib is quadratic."""


def styled(text: str, style: str) -> str:
    """Return a text with an SGR style, such as "1" for bold, if the output has colours."""
    has_colors = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    return f"\x1b[{style}m{text}\x1b[0m" if has_colors and style else text


def color_diff_line(line: str) -> str:
    """Colour a line of a unified diff by its first character."""
    return styled(line, _STYLES.get(line[:1], ""))


def diff_lines(before: list[str], after: list[str]) -> list[str]:
    """Return the changed lines with their context, each after its mark, and `@@` between hunks."""
    head = max(0, _common_length(before, after) - _CONTEXT_LINES)
    before, after = before[head:], after[head:]
    tail = max(0, _common_length(before[::-1], after[::-1]) - _CONTEXT_LINES)
    before, after = before[: len(before) - tail], after[: len(after) - tail]
    if len(before) * len(after) > _COMPARISONS_MAX:
        return [*(f"- {line}" for line in before), *(f"+ {line}" for line in after)]
    # The first lines are the names of the files and the position of the first hunk.
    lines = list(difflib.unified_diff(before, after, n=_CONTEXT_LINES))[3:]
    return ["@@" if line[0] == "@" else f"{line[0]} {line[1:]}" for line in lines]


def _common_length(left: list[str], right: list[str]) -> int:
    pairs = enumerate(zip(left, right, strict=False))
    return next((index for index, (a, b) in pairs if a != b), min(len(left), len(right)))
