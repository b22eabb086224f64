"""Reads what a revision records of its project: the Git commit and the Compose files."""

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.applications.compose.loader import default_files
from decube.applications.deployments.types import SOURCE_FILES_MAX, SourceFile, Sources
from decube.cli.applications.project_identity import run_git
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Sequence

_TEXT_BYTES_MAX: Final = 256 << 10
"""Of all files. They share a Secret, and may grow when they are decoded."""
_COMMIT_LINE: Final = "# branch.oid "


def read_sources(directory: Path, files: Sequence[Path]) -> Sources:
    """Return the sources of a project: its `files`, or else the default ones."""
    found, room_bytes = [], _TEXT_BYTES_MAX
    for file in (files or default_files(directory))[:SOURCE_FILES_MAX]:
        text = ""
        with suppress(OSError):
            # A pipe cannot be read again.
            if file.is_file() and (size := file.stat().st_size) <= room_bytes:
                text, room_bytes = decode(file.read_bytes(), errors="replace"), room_bytes - size
        found.append(SourceFile(_name_of(file, directory), text))
    return Sources(commit=_read_commit(directory), files=tuple(found))


def _name_of(file: Path, directory: Path) -> str:
    """Return a name that does not show the directories of this machine."""
    path = Path(os.path.realpath(file.parent), file.name)
    return path.relative_to(directory).as_posix() if path.is_relative_to(directory) else path.name


def _read_commit(directory: Path) -> str:
    """Return "" unless Git tracks the directory. Untracked files count, since builds see them."""
    options = ("--porcelain=v2", "--branch", "--untracked-files=normal")
    lines = run_git(directory, "--no-optional-locks", "status", *options, "--", ".")
    commit = "".join(
        line.removeprefix(_COMMIT_LINE) for line in lines if line.startswith(_COMMIT_LINE)
    )
    if not commit.isalnum() or not run_git(directory, "ls-tree", "--name-only", "HEAD"):
        return ""
    return commit if all(line.startswith("#") for line in lines) else f"{commit}-dirty"
