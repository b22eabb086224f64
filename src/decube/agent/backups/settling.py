"""Decides when an unchanged `ctime` proves that a file is unchanged. All functions block.

By itself it does not: two writes can fall into one tick of the clock, a write sets `ctime` before
its data arrives, and a write through `mmap` sets it only if its page was clean. So a file counts
as *settled* only if its `ctime` is older than a `Horizon`, and is read only after `settle`. From
then on, each change of its data gives it a later `ctime`.
"""

from __future__ import annotations

import ctypes
import os
import secrets
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

TIMESTAMP_STEP_NS: Final = 2 * 10**9
"""Two writes that are closer together may leave the same `ctime`."""
_DIRECT_WRITE_NS_MAX: Final = 120 * 10**9
"""Nothing waits for an asynchronous direct write. The kernel's disk drivers give up sooner."""
_WRITE_NS_MAX: Final = 3600 * 10**9
_CLOCK_STEP_NS_MAX: Final = 10**6
_SYNC_FILE_RANGE_WRITE_AND_WAIT: Final = 7
_EXT4, _XFS, _BTRFS = 0xEF53, 0x58465342, 0x9123683E
_TMPFS, _RAMFS = 0x01021994, 0x858458F6
_ABSENT_ATTRIBUTE: Final = f"user.decube.{secrets.token_hex(8)}"


@dataclass(frozen=True)
class Horizon:
    """A time, and by inode how much earlier the files that are open must have changed."""

    time_ns: int
    margins_ns: Mapping[int, int] = field(default_factory=dict)
    clock_offset_ns: int = field(default_factory=lambda: time.time_ns() - time.monotonic_ns())

    def is_settled(self, status: os.stat_result) -> bool:
        """Return whether all changes of a file have happened before it."""
        monotonic_ns, now_ns = time.monotonic_ns(), time.time_ns()
        if now_ns - monotonic_ns < self.clock_offset_ns - _CLOCK_STEP_NS_MAX:
            return False  # The clock was set back, so a new write looks like an old one.
        is_from_a_wrong_clock = status.st_ctime_ns > now_ns + TIMESTAMP_STEP_NS
        margin_ns = self.margins_ns.get(status.st_ino, 0)
        return is_from_a_wrong_clock or status.st_ctime_ns + margin_ns < self.time_ns


NOTHING_SETTLED: Final = Horizon(0, clock_offset_ns=1 << 63)


def find_horizon(
    top: int, cgroups: Iterable[Path], age_ns: int = 0, open_age_ns: int = 0
) -> Horizon:
    """Return the horizon of the open directory `top`, which the processes of `cgroups` write.

    Files must also have been idle for `age_ns`, and for `open_age_ns` more if open for writing.
    """
    if _file_system_type(top) in (_TMPFS, _RAMFS):  # They never notice a write through `mmap`.
        return NOTHING_SETTLED
    time_ns, margins_ns = time.time_ns() - age_ns - TIMESTAMP_STEP_NS, dict[int, int]()
    for inode, flags in _list_files_open_for_writing(cgroups, os.fstat(top).st_dev):
        direct_ns = _DIRECT_WRITE_NS_MAX if flags & os.O_DIRECT else 0
        margins_ns[inode] = max(margins_ns.get(inode, 0), open_age_ns, direct_ns)
    return Horizon(time_ns, margins_ns)


def settle(file: int, status: os.stat_result) -> None:
    """Wait for the writes that have begun, and clean all pages of a file. Raises `OSError`."""
    if status.st_ctime_ns > time.time_ns() - _WRITE_NS_MAX:
        with suppress(OSError):  # It changes nothing, but takes the lock that each write holds.
            os.removexattr(file, _ABSENT_ATTRIBUTE)
    if _file_system_type(file) in (_EXT4, _XFS, _BTRFS):  # This spares a flush of the disk's cache.
        whole = ctypes.c_int64(0), ctypes.c_int64(0)
        check_libc_result(LIBC.sync_file_range(file, *whole, _SYNC_FILE_RANGE_WRITE_AND_WAIT))
    else:
        os.fdatasync(file)


def _file_system_type(descriptor: int) -> int:
    fields = (ctypes.c_ulong * 32)()  # `struct statfs` begins with `f_type`.
    check_libc_result(LIBC.fstatfs(descriptor, fields))
    return int(fields[0])


def _list_files_open_for_writing(cgroups: Iterable[Path], device: int) -> list[tuple[int, int]]:
    """Return the inode and the flags of each."""
    found = []
    for pid in _list_processes(cgroups):
        with suppress(OSError):  # Processes and their files come and go.
            for entry in Path("/proc", pid, "fdinfo").iterdir():
                with suppress(OSError), entry.open("rb", buffering=0) as info:
                    flags = int(info.read(100).split()[3], 8)  # "pos: 0 flags: 0100002 ..."
                    if flags & os.O_ACCMODE != os.O_RDONLY:
                        status = Path("/proc", pid, "fd", entry.name).stat()
                        found += [(status.st_ino, flags)] if status.st_dev == device else []
    return found


def _list_processes(cgroups: Iterable[Path]) -> list[str]:
    pids = []
    for cgroup in cgroups:
        for directory, _, _ in os.walk(cgroup):
            with suppress(OSError):
                pids += Path(directory, "cgroup.procs").read_text().split()
    return pids
