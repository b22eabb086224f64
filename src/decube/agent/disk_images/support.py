"""Whether this host can have disk images."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from decube.agent.disk_images.loop_devices import CONTROL, opened
from decube.agent.mounts import find_system_program
from decube.kit.errors import system_reason
from decube.kit.process.libc import LIBC

_LINUX_MIN: Final = (5, 8)
"""It has brought `LOOP_CONFIGURE`."""
_FSOPEN: Final = 430
"""The number of the system call, on all architectures."""


def find_obstacle() -> str:
    """Return what this host lacks for disk images, with the remedy, or "". It needs root."""
    if not all(map(find_system_program, ("mkfs.xfs", "xfs_growfs"))):
        return "mkfs.xfs is missing: install the package xfsprogs"
    if _linux_version() < _LINUX_MIN:
        return "the kernel is too old: use Linux 5.8 or later"
    try:
        with opened(CONTROL, os.O_RDWR):
            pass
    except OSError as error:
        return f"cannot open {CONTROL} ({system_reason(error)}): run `modprobe loop` on the host"
    if not _has_xfs():
        return "the kernel lacks XFS: install its extra modules, and run `modprobe xfs`"
    return ""


def _linux_version() -> tuple[int, ...]:
    major, minor, *_ = os.uname().release.replace("-", ".").split(".")
    return int(major), int(minor)


def _has_xfs() -> bool:
    with suppress(OSError):  # Asking for the file system loads its module.
        os.close(LIBC.syscall(_FSOPEN, b"xfs", 0))
    return "xfs" in Path("/proc/filesystems").read_text().split()
