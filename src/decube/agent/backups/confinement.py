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
    _mount(source, mount_point, _MS_BIND)
    flags = _MS_REMOUNT | _MS_BIND | _MS_NODEV | _MS_NOSYMFOLLOW
    _mount("none", mount_point, flags if is_writable else flags | _MS_RDONLY)
    if directory:
        _mount(mount_point / directory, mount_point, _MS_BIND)
    if not os.statvfs(mount_point).f_flag & _ST_NOSYMFOLLOW:  # Older kernels ignore the flag.
        raise OSError(errno.ENOTSUP, "the kernel lacks nosymfollow")
    os.chdir(mount_point.parent)


def _mount(source: Path | str, target: Path | str, flags: int) -> None:
    paths = os.fsencode(source), os.fsencode(target)
    check_libc_result(LIBC.mount(*paths, None, ctypes.c_ulong(flags), None))
