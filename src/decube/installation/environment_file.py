"""Parses an `EnvironmentFile` as systemd does (systemd.exec(5)).

Quotes count only at the start of a value or after other quotes, and may span lines. A backslash
continues a line, and escapes any character outside of quotes.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

_QUOTED: Final = re.compile(r"""(?:'([^']*+)'?|"((?:[^"\\]|\\.)*+)"?)[ \t]*+""", re.DOTALL)
_LINE: Final = re.compile(
    rf"""\s*+(?:[#;][^\n]*+|(?P<name>[^=\n]*+)=[ \t]*+(?P<quoted>(?:{_QUOTED.pattern})*+)"""
    r"(?P<bare>(?:[^\n\\]|\\.)*+)|[^\n]*+)",
    re.DOTALL,
)
_ESCAPE_IN_QUOTES: Final = re.compile(r"""\\(?:\n|(["\\`$]))""")
_ESCAPE_OR_TRAILING_SPACE: Final = re.compile(r"\\(?:\n|(.))|(?<![ \t])[ \t]++\Z")


def parse_environment_file(text: str) -> dict[str, str]:
    """Return the variables. Lines without `=` are ignored, and the last assignment counts."""
    return {
        line["name"].strip(): _unquote(line["quoted"]) + _unescape(line["bare"])
        for line in _LINE.finditer(re.sub(r"\r\n?", "\n", text))
        if line["name"]
    }


def rename_variables(text: str, names: Mapping[str, str]) -> str:
    """Return a file with other names for some variables. Those that get "" become comments."""

    def rename(line: re.Match[str]) -> str:
        old = (line["name"] or "").strip()
        if old not in names:
            return line[0]
        before, _, after = line[0].partition(old)
        if names[old]:
            return before + names[old] + after
        return before + "# " + (old + after).replace("\n", "\n# ")

    return _LINE.sub(rename, text)


def _unquote(pieces: str) -> str:
    return "".join(
        single or _ESCAPE_IN_QUOTES.sub(r"\1", double) for single, double in _QUOTED.findall(pieces)
    )


def _unescape(text: str) -> str:
    return _ESCAPE_OR_TRAILING_SPACE.sub(r"\1", text)
