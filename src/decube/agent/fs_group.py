"""Applies a pod's `fsGroup` to the files of a volume, like the kubelet's `VolumeOwnership`."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.kube.api import Pod

_FILE_MODE: Final = 0o660
_DIRECTORY_MODE: Final = _FILE_MODE | 0o110 | stat.S_ISGID
_log = structlog.get_logger("decube.agent")


def pod_fs_group(pod: Pod) -> int:
    """Return a pod's `fsGroup`, or -1, which `chown` takes for no change."""
    return pod["spec"].get("securityContext", {}).get("fsGroup", -1)


def apply_fs_group(volume: Path, pod: Pod) -> None:
    """Give a pod's `fsGroup` ownership of and write access to a volume. Raises `OSError`.

    Files that cannot be changed are skipped, as on NFS with `root_squash` or in `.snapshot`.
    """
    root, group = volume.stat(), pod_fs_group(pod)
    policy = pod["spec"].get("securityContext", {}).get("fsGroupChangePolicy")
    root_matches = root.st_gid == group and root.st_mode & _DIRECTORY_MODE == _DIRECTORY_MODE
    if policy == "OnRootMismatch" and root_matches:
        return
    last_error = ""
    for name, parent in _walk_directory_bottom_up(volume.resolve()):
        try:
            with suppress(FileNotFoundError):
                _set_file_group_and_mode(name, parent, group)
        except OSError as error:
            last_error = str(error)
    if last_error:
        _log.warning("cannot apply fsGroup to all files", volume=str(volume), error=last_error)


def _walk_directory_bottom_up(root: Path) -> Iterator[tuple[str, int | None]]:
    # By descriptors: a running pod that shares the volume can swap in links to the host's files.
    for _, directories, files, parent in os.fwalk(root, topdown=False):
        yield from ((name, parent) for name in (*files, *directories))
    yield str(root), None


def _set_file_group_and_mode(name: str, parent: int | None, group: int) -> None:
    descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
    try:
        mode = os.fstat(descriptor).st_mode
        os.chown(name, -1, group, dir_fd=parent, follow_symlinks=False)
        if not stat.S_ISLNK(mode):
            added = _DIRECTORY_MODE if stat.S_ISDIR(mode) else _FILE_MODE
            os.chmod(f"/proc/self/fd/{descriptor}", stat.S_IMODE(mode) | added)  # noqa: PTH101
    finally:
        os.close(descriptor)
