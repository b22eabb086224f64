"""Reads the files that a project mounts. They are on the user's machine, so pods get copies."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.applications.compose.mounts import mounts_of_service
from decube.kit.errors import system_reason
from decube.kit.presence import file_exists, path_exists

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.compose.project import Project, Service

SIZE_BYTES_MAX: Final = 1_000_000
"""For all files of a service, which share a Secret."""
_ENTRIES_MAX: Final = 300
_SYSTEM_DIRECTORIES: Final = ("/dev", "/run", "/var/run")
_KERNEL_DIRECTORIES: Final = ("/lib/modules", "/proc", "/sys", "/usr/src")
"""These describe the machine on which a container runs, so they mean those of its node."""
_ENGINE_SOCKETS: Final = ("docker.sock", "docker.sock.raw", "podman.sock", "docker_engine")


class File(NamedTuple):
    """The content and the permissions of a file."""

    content: bytes
    mode: int = 0o444


class LocalPath(NamedTuple):
    """What is at a path. `files`, and the modes of `directories`, are by relative path.

    That is "" for the path itself. A directory `outside` of the project is not read.
    """

    state: Literal[
        "file", "directory", "missing", "too large", "of the node", "outside", "unusable"
    ]
    files: Mapping[str, File]
    reason: str = ""
    directories: Mapping[str, int] = {}


def read_local_paths(project: Project) -> dict[str, LocalPath]:
    """Return the sources of bind mounts, secrets and configs, and the Dockerfiles, by path."""
    paths = {
        mount["source"]
        for service in project.services
        for mount in mounts_of_service(project, service)
        if mount["type"] == "bind"
    }
    paths |= set(filter(None, map(dockerfile_of, project.services)))
    for section in ("secrets", "configs"):
        entries = (project.model.get(section) or {}).values()
        paths |= {entry["file"] for entry in entries if entry.get("file")}
    return {path: _read(Path(path), project.directory) for path in paths}


def dockerfile_of(service: Service) -> str:
    """Return the path of the file from which a service's image is built, or ""."""
    build = service.model.get("build") or {}
    if "context" not in build or build.get("dockerfile_inline"):
        return ""
    return str(Path(build["context"], build.get("dockerfile") or "Dockerfile"))


def _read(path: Path, project_directory: Path) -> LocalPath:
    is_inside = path.is_relative_to(project_directory)
    if path.name in _ENGINE_SOCKETS or (not is_inside and path.is_relative_to("/var/lib/docker")):
        return LocalPath("unusable", {}, "it needs Docker, which nodes do not run")
    if not is_inside and any(map(path.is_relative_to, _KERNEL_DIRECTORIES)):
        return LocalPath("of the node", {})
    try:
        if not file_exists(path):
            return _read_other(path, project_directory)
        file = _read_file(path)
    except OSError as error:
        return LocalPath("unusable", {}, system_reason(error))
    is_too_large = len(file.content) > SIZE_BYTES_MAX
    return LocalPath("too large", {}) if is_too_large else LocalPath("file", {"": file})


def _read_other(path: Path, project_directory: Path) -> LocalPath:
    is_inside = path.is_relative_to(project_directory)
    is_system = path.suffix == ".sock" or any(map(path.is_relative_to, _SYSTEM_DIRECTORIES))
    if is_system and not is_inside:
        return LocalPath("of the node", {})
    if not path_exists(path):
        return LocalPath("missing", {})
    if path.resolve().is_relative_to(project_directory):
        return _read_directory(path.resolve(), project_directory / ".git")
    if is_inside or _is_in_repository(path, project_directory):
        return LocalPath("unusable", {}, "it is outside the project, and nodes do not have it")
    return LocalPath("outside", {})


def _is_in_repository(path: Path, project_directory: Path) -> bool:
    tops = (top for top in project_directory.parents if path.is_relative_to(top))
    return any(path_exists(top / ".git") for top in tops)


def _mode_of(path: Path) -> int:
    # Windows has no modes.
    return 0o755 if os.name == "nt" else path.stat().st_mode & 0o777


def _read_file(path: Path) -> File:
    with path.open("rb") as stream:
        return File(stream.read(SIZE_BYTES_MAX + 1), _mode_of(path))


def _read_directory(root: Path, skipped: Path) -> LocalPath:
    """Read all but the project's history, which no service needs, and which each commit changes."""
    files: dict[str, File] = {}
    directories = {"": _mode_of(root)}
    pending, size_bytes, count = [root], 0, 0
    while pending:
        with os.scandir(pending.pop()) as entries:
            for entry in entries:
                path, count = Path(entry.path), count + 1
                if path == skipped:
                    continue
                if entry.is_dir(follow_symlinks=False):
                    pending.append(path)
                    directories[path.relative_to(root).as_posix()] = _mode_of(path)
                # A link must not upload a file that Docker would not have mounted.
                elif entry.is_file() and path.resolve().is_relative_to(root):
                    file = files[path.relative_to(root).as_posix()] = _read_file(path)
                    size_bytes += len(file.content)
                else:
                    return LocalPath("unusable", {}, f"{path} is not a file of this directory")
                if size_bytes > SIZE_BYTES_MAX or count > _ENTRIES_MAX:
                    return LocalPath("too large", {})
    return LocalPath("directory", dict(sorted(files.items())), directories=directories)
