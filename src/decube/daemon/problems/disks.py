"""Finds the file systems of a server that are running out of space or inodes."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.config.store_directories import log_directories
from decube.kit.disk_reserve import read_disk
from decube.model.problems import DISK_FULL, Problem

if TYPE_CHECKING:
    from decube.config.settings import Settings

DISK_ERROR_BYTES: Final = 256 << 20
DISK_WARNING_BYTES: Final = 2 << 30
_LIMITS: Final[tuple[tuple[Literal["error", "warning"], str, int, float], ...]] = (
    ("error", "full", DISK_ERROR_BYTES, 0.05),
    ("warning", "nearly full", DISK_WARNING_BYTES, 0.15),
)
"""Less must be free than the bytes and the fraction, so that a small disk is not always full."""
_INODES_MIN: Final = 1000


def find_disk_problems(settings: Settings, data_directory: Path) -> list[Problem]:
    """Return a problem for the fullest disk of the server's data. Blocks."""
    directories = [data_directory, *filter(Path.is_dir, log_directories(settings, data_directory))]
    disks = [(directory, os.statvfs(directory)) for directory in directories]
    for severity, state, free_bytes_min, fraction in _LIMITS:
        for directory, disk in disks:
            free_bytes = disk.f_bavail * disk.f_frsize
            limit_bytes = min(free_bytes_min, fraction * disk.f_blocks * disk.f_frsize)
            if severity == "warning":  # Backups stop there, and on a large disk evictions follow.
                limit_bytes = max(limit_bytes, read_disk(directory).reserve.size_bytes)
            if free_bytes < limit_bytes:
                left = f"{free_bytes >> 20} MiB"
            elif disk.f_favail < min(_INODES_MIN, fraction * disk.f_files):
                left = f"{disk.f_favail} inodes"
            else:
                continue
            problem = Problem(
                kind="Server",
                resource="nodeinfo",
                name=settings.node.id,
                severity=severity,
                reason=DISK_FULL,
                message=f"its disk is {state}: {left} are free for {directory}",
                next_step="free space on that disk, or enlarge it; start the server if it stopped",
            )
            return [problem]
    return []
