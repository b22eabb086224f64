"""When a disk counts as full.

A share of the disk decides, as for a kubelet, but on a large disk 10 GiB are enough.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

_GIB: Final = 2**30
_SHORT, _FULL, _ENOUGH = (0.10, 10 * _GIB), (0.15, 15 * _GIB), (0.20, 20 * _GIB)
"""The free space below which pods end, and below which unused images go until the last one."""
_FILES_MIN: Final = 0.05
_BLOCK_BYTES: Final = 512


def is_short(directory: Path) -> bool:
    """Return whether a disk has too little space or too few files left for more pods."""
    disk = os.statvfs(directory)
    files_short = disk.f_files and disk.f_favail < _FILES_MIN * disk.f_files
    return bool(_free(disk) < _limit(disk, _SHORT) or files_short)


def missing_bytes(directory: Path) -> int:
    """Return how much must be freed on a disk; 0 if it is not too full."""
    disk = os.statvfs(directory if directory.exists() else "/")
    free = _free(disk)
    return _limit(disk, _ENOUGH) - free if free < _limit(disk, _FULL) else 0


def used_bytes(*directories: Path) -> int:
    """Return the space that the files below directories take. Links are not followed."""
    total, left = 0, [str(one) for one in directories]
    while left:
        with suppress(OSError), os.scandir(left.pop()) as entries:  # Containers change them.
            for entry in entries:
                with suppress(OSError):
                    total += entry.stat(follow_symlinks=False).st_blocks * _BLOCK_BYTES
                    if entry.is_dir(follow_symlinks=False):
                        left.append(entry.path)
    return total


def _free(disk: os.statvfs_result) -> int:
    return disk.f_bavail * disk.f_frsize


def _limit(disk: os.statvfs_result, limit: tuple[float, int]) -> int:
    share, bytes_max = limit
    return min(round(share * disk.f_blocks * disk.f_frsize), bytes_max)


class Memory(NamedTuple):
    """How much there is, and how much programs can still get."""

    total_bytes: int
    available_bytes: int


def read_memory() -> Memory:
    """Ask the kernel."""
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    found = {words[0]: int(words[1]) * 1024 for words in lines}
    return Memory(found["MemTotal:"], found["MemAvailable:"])
