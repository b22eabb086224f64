"""Mounts the `subPath` of a volume safely, like the kubelet's `PrepareSafeSubpath`.

A running container can replace any part of the path by a symbolic link to the host's files, at any
moment. So the runtime never gets that path. Its links are resolved once, the result is opened one
component at a time without following links, and the open file is bind-mounted where only root can
reach it.
"""

from __future__ import annotations

import errno
import os
import stat
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.mounts import bind_mount_file_descriptor, unmount_all_below
from decube.agent.references import PodConfigError
from decube.agent.runtime.environment import expand_variables
from decube.kit.errors import system_reason
from decube.kit.presence import directory_exists

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import VolumeMount

_NO_FOLLOW: Final = os.O_PATH | os.O_NOFOLLOW
"""Opens a link itself, and neither blocks on a pipe nor activates a device."""


def volume_mount_sub_path(mount: VolumeMount, environment: Mapping[str, str]) -> str:
    """Return a mount's `subPath` or expanded `subPathExpr`, or "". Raises `PodConfigError`."""
    if not (expression := mount.get("subPathExpr")):
        return mount.get("subPath", "")
    # An empty variable is an error: pods that should each get a directory would share one.
    sub_path = expand_variables(
        expression, {name: value for name, value in environment.items() if value}
    )
    if "$(" in sub_path and "$$" not in expression:
        raise PodConfigError(f"subPathExpr {expression} needs a variable that has no value")
    if sub_path.startswith("/") or ".." in sub_path.split("/"):
        raise PodConfigError(f"the subPath {sub_path} leads out of its volume")
    return sub_path


def bind_sub_path(volume: Path, sub_path: str, target: Path, *, is_private: bool = True) -> None:
    """Bind-mount a path of a volume, which is created if it is missing. Raises `PodConfigError`.

    A previous mount at `target` is replaced, because the path may name another file by now.
    """
    try:
        root = Path(os.path.realpath(volume))
        path = Path(os.path.realpath(root / sub_path))
        if not path.is_relative_to(root):
            raise PodConfigError(f"the subPath {sub_path} leads out of its volume")
        with open_or_create_without_symlinks(root, path.relative_to(root)) as descriptor:
            _recreate_empty_mount_point(
                target, is_directory=stat.S_ISDIR(os.fstat(descriptor).st_mode)
            )
            bind_mount_file_descriptor(descriptor, target, is_private=is_private)
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else error
        raise PodConfigError(f"the subPath {sub_path} cannot be mounted: {reason}") from error


@contextmanager
def open_or_create_without_symlinks(root: Path, relative: Path) -> Iterator[int]:
    """Open a path below a directory, and create its missing directories. Raises `OSError`.

    Like the kubelet's `doSafeOpen` and `doSafeMakeDir`, it rejects every symbolic link.
    """
    with ExitStack() as descriptors:
        descriptor = os.open(root, os.O_PATH | os.O_DIRECTORY)
        descriptors.callback(os.close, descriptor)
        # New directories get the mode of the volume, so that its users can write to them.
        mode = stat.S_IMODE(os.fstat(descriptor).st_mode)
        for name in relative.parts:
            try:
                descriptor = os.open(name, _NO_FOLLOW, dir_fd=descriptor)
            except FileNotFoundError:
                _create_directory(descriptor, name, mode)
                descriptor = os.open(name, _NO_FOLLOW, dir_fd=descriptor)
            descriptors.callback(os.close, descriptor)
            if stat.S_ISLNK(os.fstat(descriptor).st_mode):
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), name)
        yield descriptor


def _create_directory(parent: int, name: str, mode: int) -> None:
    with suppress(FileExistsError):  # Another pod shares the volume.
        os.mkdir(name, mode, dir_fd=parent)
        directory = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        try:
            os.fchmod(directory, mode)  # regardless of the agent's umask
        finally:
            os.close(directory)


def _recreate_empty_mount_point(target: Path, *, is_directory: bool) -> None:
    """Recreate a `subPath` mount point as an empty file or directory, to match its source."""
    target.parent.mkdir(parents=True, exist_ok=True)
    unmount_all_below(target)
    if directory_exists(target):
        target.rmdir()
    target.unlink(missing_ok=True)
    if is_directory:
        target.mkdir()
    else:
        target.touch()
