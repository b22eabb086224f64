"""Reads the files that a project mounts. They are on the user's machine, so pods get copies."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from decube.applications.project import Project

SIZE_BYTES_MAX: Final = 1_000_000
"""For all files of a service, which share a Secret."""
_ENTRIES_MAX: Final = 300
_SYSTEM_DIRECTORIES: Final = ("/dev", "/run", "/var/lib/docker", "/var/run")
_KERNEL_DIRECTORIES: Final = ("/lib/modules", "/proc", "/sys", "/usr/src")
"""These describe the machine on which a container runs, so they mean those of its node."""


class File(NamedTuple):
    """The content of a file."""

    content: bytes
    is_executable: bool = False


class LocalPath(NamedTuple):
    """What is at a path. `files` are by relative path, which is "" for a single file."""

    state: Literal["file", "directory", "missing", "too large", "of the node", "unusable"]
    files: dict[str, File]
    reason: str = ""


def read_local_paths(project: Project) -> dict[str, LocalPath]:
    """Return the sources of bind mounts, secrets and configs, by their paths in the project."""
    paths = {
        mount["source"]
        for service in project.services
        for mount in service.model.get("volumes") or ()
        if mount["type"] == "bind"
    }
    for section in ("secrets", "configs"):
        entries = (project.model.get(section) or {}).values()
        paths |= {entry["file"] for entry in entries if entry.get("file")}
    return {path: _read(Path(path), project.directory) for path in paths}


def _read(path: Path, project_directory: Path) -> LocalPath:
    is_inside = path.is_relative_to(project_directory)
    if not is_inside and any(map(path.is_relative_to, _KERNEL_DIRECTORIES)):
        return LocalPath("of the node", {})
    try:
        if path.is_file():
            file = _read_file(path)
            if len(file.content) > SIZE_BYTES_MAX:
                return LocalPath("too large", {})
            return LocalPath("file", {"": file})
        # Docker would create a missing directory, also outside the project.
        is_data = path.suffix != ".sock" and not any(map(path.is_relative_to, _SYSTEM_DIRECTORIES))
        if not path.resolve().is_relative_to(project_directory) and (path.exists() or not is_data):
            return LocalPath("unusable", {}, "it is outside the project, and nodes do not have it")
        return _read_directory(path.resolve()) if path.exists() else LocalPath("missing", {})
    except OSError as error:
        return LocalPath("unusable", {}, system_reason(error))


def _read_file(path: Path) -> File:
    with path.open("rb") as stream:
        return File(stream.read(SIZE_BYTES_MAX + 1), bool(path.stat().st_mode & stat.S_IXUSR))


def _read_directory(root: Path) -> LocalPath:
    files: dict[str, File] = {}
    pending, size_bytes, count = [root], 0, 0
    while pending:
        with os.scandir(pending.pop()) as entries:
            for entry in entries:
                path, count = Path(entry.path), count + 1
                if entry.is_dir(follow_symlinks=False):
                    pending.append(path)
                # A link must not upload a file that Docker would not have mounted.
                elif entry.is_file() and path.resolve().is_relative_to(root):
                    file = files[path.relative_to(root).as_posix()] = _read_file(path)
                    size_bytes += len(file.content)
                else:
                    return LocalPath("unusable", {}, f"{path} is not a file of this directory")
                if size_bytes > SIZE_BYTES_MAX or count > _ENTRIES_MAX:
                    return LocalPath("too large", {})
    return LocalPath("directory", dict(sorted(files.items())))
