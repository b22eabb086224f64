"""The names of the files of runs, and the patterns that select them.

A name is a relative path with `/`. Servers, executors and commands all validate it, because each
of them gets it from another machine.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

NAME_BYTES_MAX: Final = 255
PATH_BYTES_MAX: Final = 1024
"""The limit for a name below the directories of its step and its machine."""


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
    return any(selects(result, pattern) or selects(pattern, result) for result in results)
