"""The names of the files of runs, and the patterns that select them.

A name is a relative path with `/`. Servers, executors and commands all validate it, because each
of them gets it from another machine.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

NAME_BYTES_MAX: Final = 255
PATH_BYTES_MAX: Final = 1024
"""The limit for a name below the directories of its step and its machine."""
_WILDCARDS: Final = re.compile(r"[*?[\]]")


def file_name_error(name: str, bytes_max: int = NAME_BYTES_MAX) -> str:
    """Return why a string is not the name of a run's file, or "" if it is one."""
    if not name.isprintable():
        return "has a character that is not printable"
    if len(name.encode()) > bytes_max:
        return f"has more than {bytes_max} bytes"
    if any(part in ("", ".", "..") for part in name.split("/")):
        return "is not a relative path like reports/unit.xml"
    return ""


def selects(pattern: str, name: str) -> bool:
    """Return whether a shell pattern matches a file, or a directory that contains it."""
    globs, parts = pattern.split("/"), name.split("/")
    return len(globs) <= len(parts) and all(
        part == glob or fnmatchcase(part, glob) for part, glob in zip(parts, globs, strict=False)
    )


def is_declared(pattern: str, results: Sequence[str]) -> bool:
    """Return whether a pattern can select a file of a task with these `results`."""
    globs = pattern.split("/")
    return any(all(map(_may_overlap, globs, result.split("/"), strict=False)) for result in results)


def _may_overlap(first: str, second: str) -> bool:
    """Return whether a name can match two globs. Between their wildcards, assume that it can."""
    one, other = _WILDCARDS.split(first), _WILDCARDS.split(second)
    if len(one) == 1 or len(other) == 1:
        return selects(first, second) or selects(second, first)
    starts_alike = one[0].startswith(other[0]) or other[0].startswith(one[0])
    return starts_alike and (one[-1].endswith(other[-1]) or other[-1].endswith(one[-1]))
