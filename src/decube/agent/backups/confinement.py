"""Confines restic, which runs as root, to a directory whose files a pod controls.

restic does not follow the links that it sees. But a pod can replace a directory with a link while
restic is in it. So restic gets the directory as a mount on which the kernel follows no link.
"""

from __future__ import annotations

import ctypes
import errno
import os
from typing import TYPE_CHECKING, Final

from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

_CLONE_NEWNS: Final = 0x20000
_MS_RDONLY, _MS_NODEV, _MS_REMOUNT, _MS_NOSYMFOLLOW = 0x1, 0x4, 0x20, 0x100
_MS_BIND, _MS_REC, _MS_SLAVE = 0x1000, 0x4000, 0x80000
_ST_NOSYMFOLLOW: Final = 0x2000


def confine(source: Path, mount_point: Path, *, directory: str = "", is_writable: bool) -> None:
    """Mount `source` or a `directory` in it for this process only, and change to above it.

    It is a `preexec_fn`. Raises `OSError`.
    """
    check_libc_result(LIBC.unshare(_CLONE_NEWNS))
    _mount("none", "/", _MS_SLAVE | _MS_REC)
    _mount_without_links(source, mount_point, directory, is_writable=is_writable)
    os.chdir(mount_point.parent)


def confine_to_copy(
    copy: Path, mount_point: Path, volume: Path, directory: str, parts: Iterable[tuple[Path, int]]
) -> None:
    """Like `confine`, for the copy of a volume or of a `directory` in it.

    Each of the `parts`, a path and its inode, is mounted from the volume over its stub in the copy.
    """
    confine(copy, mount_point, is_writable=False)
    (original := mount_point.with_name("original")).mkdir(exist_ok=True)
    _mount_without_links(volume, original, directory, is_writable=False)
    for path, inode in parts:
        _mount(original / path, mount_point / path, _MS_BIND)
        if (mount_point / path).lstat().st_ino != inode:
            raise OSError(errno.ESTALE, "a directory was replaced")


def _mount_without_links(source: Path, target: Path, directory: str, *, is_writable: bool) -> None:
    _mount(source, target, _MS_BIND)
    flags = _MS_REMOUNT | _MS_BIND | _MS_NODEV | _MS_NOSYMFOLLOW
    _mount("none", target, flags if is_writable else flags | _MS_RDONLY)
    if directory:
        _mount(target / directory, target, _MS_BIND)
    if not os.statvfs(target).f_flag & _ST_NOSYMFOLLOW:  # Older kernels ignore the flag.
        raise OSError(errno.ENOTSUP, "the kernel lacks nosymfollow")


def _mount(source: Path | str, target: Path | str, flags: int) -> None:
    paths = os.fsencode(source), os.fsencode(target)
    check_libc_result(LIBC.mount(*paths, None, ctypes.c_ulong(flags), None))
