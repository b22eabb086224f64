"""The host's CPU, memory and disk usage, and the thresholds for disk pressure and image GC.

As in the kubelet, thresholds are fractions of the filesystem, but they are capped for large disks.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.containers.cgroup_stats import TICK_NS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_GIB: Final = 2**30
_EVICTION_THRESHOLD, _GC_START_THRESHOLD, _GC_STOP_THRESHOLD = (
    (0.10, 10 * _GIB),
    (0.15, 15 * _GIB),
    (0.20, 20 * _GIB),
)
"""The free space below which pods are evicted, image GC starts, and image GC stops."""
_FREE_INODES_FRACTION_MIN: Final = 0.05
_BLOCK_BYTES: Final = 512
_HUGE_PAGES: Final = Path("/sys/kernel/mm/hugepages")


def has_disk_pressure(directory: Path) -> bool:
    """Return whether a filesystem is below the eviction threshold for space or inodes."""
    disk = os.statvfs(directory)
    lacks_space = _free_disk_bytes(disk) < _free_space_threshold_bytes(disk, _EVICTION_THRESHOLD)
    return lacks_space or has_inode_pressure(directory)


def allocatable_disk_bytes(directory: Path) -> int:
    """Return the size of a filesystem, less the free space below which pods are evicted."""
    disk = os.statvfs(directory)
    return disk.f_blocks * disk.f_frsize - _free_space_threshold_bytes(disk, _EVICTION_THRESHOLD)


def has_inode_pressure(directory: Path) -> bool:
    """Return whether a filesystem is below the eviction threshold for inodes."""
    disk = os.statvfs(directory if directory.exists() else "/")
    return disk.f_favail < _FREE_INODES_FRACTION_MIN * disk.f_files


def image_gc_bytes_to_free(directory: Path) -> int:
    """Return how many bytes image GC must free on a filesystem, 0 if it has enough space."""
    disk = os.statvfs(directory if directory.exists() else "/")
    free = _free_disk_bytes(disk)
    return (
        _free_space_threshold_bytes(disk, _GC_STOP_THRESHOLD) - free
        if free < _free_space_threshold_bytes(disk, _GC_START_THRESHOLD)
        else 0
    )


def disk_usage_bytes(*directories: Path) -> int:
    """Return the disk usage of directories, like `du`. Symbolic links are not followed."""
    return sum(stat.st_blocks for stat in _stat_files_recursively(directories)) * _BLOCK_BYTES


def count_inodes(*directories: Path) -> int:
    """Return the number of inodes in directories, like `du --inodes`."""
    return sum(1 for _ in _stat_files_recursively(directories))


def _stat_files_recursively(directories: Iterable[Path]) -> Iterator[os.stat_result]:
    pending = [str(directory) for directory in directories]
    hard_linked: set[tuple[int, int]] = set()
    while pending:
        with suppress(OSError), os.scandir(pending.pop()) as entries:  # Files can vanish meanwhile.
            for entry in entries:
                with suppress(OSError):
                    stat = entry.stat(follow_symlinks=False)
                    if (inode := (stat.st_dev, stat.st_ino)) not in hard_linked:
                        yield stat
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path)
                    elif stat.st_nlink > 1:
                        hard_linked.add(inode)


def _free_disk_bytes(disk: os.statvfs_result) -> int:
    return disk.f_bavail * disk.f_frsize


def _free_space_threshold_bytes(disk: os.statvfs_result, threshold: tuple[float, int]) -> int:
    fraction, bytes_max = threshold
    return min(round(fraction * disk.f_blocks * disk.f_frsize), bytes_max)


class HostMemoryStats(NamedTuple):
    """The host's `MemTotal` and `MemAvailable`."""

    total_bytes: int
    available_bytes: int


def read_host_memory_usage() -> HostMemoryStats:
    """Return the host's total and available memory."""
    fields = read_meminfo()
    return HostMemoryStats(fields["MemTotal"], fields["MemAvailable"])


def read_meminfo() -> dict[str, int]:
    """Return the sizes in `/proc/meminfo`, in bytes."""
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    return {words[0].removesuffix(":"): int(words[1]) * 1024 for words in lines}


def read_host_pid_usage() -> tuple[int, int]:
    """Return the number of the host's processes and threads, and its `pid_max`."""
    used = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    return used, int(Path("/proc/sys/kernel/pid_max").read_text())


class HostCpuTimes(NamedTuple):
    """The host's CPU time since boot. `busy_ns` is all but idle and I/O wait."""

    busy_ns: int
    user_ns: int
    system_ns: int


def read_host_cpu_times() -> HostCpuTimes:
    """Read `/proc/stat`."""
    columns = Path("/proc/stat").read_text().partition("\n")[0].split()[1:9]
    user, nice, system, _, _, *rest = (int(ticks) * TICK_NS for ticks in columns)
    return HostCpuTimes(user + nice + system + sum(rest), user + nice, system)


@cache
def read_boot_time_s() -> int:
    """Return when the host has booted, as a Unix time."""
    return int(Path("/proc/stat").read_text().partition("\nbtime ")[2].partition("\n")[0])


@cache
def huge_page_sizes() -> tuple[int, ...]:
    """Return the sizes of the huge pages that the kernel offers, in bytes."""
    names = (path.name for path in _HUGE_PAGES.glob("hugepages-*kB"))
    return tuple(sorted(int(name.removeprefix("hugepages-")[:-2]) * 1024 for name in names))


def read_huge_page_capacity() -> dict[int, int]:
    """Return the bytes that are set aside as huge pages, by the size of a page."""
    return {
        size: size * int((_HUGE_PAGES / f"hugepages-{size // 1024}kB/nr_hugepages").read_text())
        for size in huge_page_sizes()
    }
