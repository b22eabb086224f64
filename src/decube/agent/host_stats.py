"""The host's CPU, memory and disk usage, and the thresholds for evictions and image GC.

As in the kubelet, those of a filesystem are fractions of it, but they are capped for large disks.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cri.cgroup_stats import TICK_NS
from decube.kit.disk_reserve import read_disk

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

AVAILABLE_MEMORY_BYTES_MIN: Final = 100 * 2**20
"""The memory that evictions keep free, and that is not allocatable to pods."""
_GIB: Final = 2**30
_GC_START_THRESHOLD, _GC_STOP_THRESHOLD = (0.15, 15 * _GIB), (0.20, 20 * _GIB)
"""The free space below which image GC starts and stops."""
_FREE_PIDS_FRACTION_MIN: Final = 0.05
_BLOCK_BYTES: Final = 512
_HUGE_PAGES: Final = Path("/sys/kernel/mm/hugepages")


class Shortage(NamedTuple):
    """A resource of which less is available than its eviction threshold, in bytes or as a count."""

    resource: str
    threshold: int
    available: int


def find_shortages(directory: Path) -> list[Shortage]:
    """Return what the host lacks, in the order of evictions. `directory` selects the filesystem."""
    pids, pids_max = read_host_pid_usage()
    candidates = (
        Shortage("memory", AVAILABLE_MEMORY_BYTES_MIN, read_host_memory_usage().available_bytes),
        *_disk_shortages(directory),
        Shortage("pids", round(_FREE_PIDS_FRACTION_MIN * pids_max), pids_max - pids),
    )
    return [item for item in candidates if item.available < item.threshold]


def _disk_shortages(directory: Path) -> list[Shortage]:
    disk = read_disk(directory)
    threshold = disk.eviction_threshold
    candidates = (
        Shortage("inodes", threshold.inodes, disk.free.inodes),
        Shortage("ephemeral-storage", threshold.size_bytes, disk.free.size_bytes),
    )
    return [item for item in candidates if item.available < item.threshold]


def has_disk_pressure(directory: Path) -> bool:
    """Return whether a filesystem is below the eviction threshold for space or inodes."""
    return bool(_disk_shortages(directory))


def allocatable_disk_bytes(directory: Path) -> int:
    """Return the size of a filesystem, less the free space below which pods are evicted."""
    disk = read_disk(directory)
    return disk.total.size_bytes - disk.eviction_threshold.size_bytes


def has_inode_pressure(directory: Path) -> bool:
    """Return whether a filesystem is below the eviction threshold for inodes."""
    shortages = _disk_shortages(directory)
    return any(item.resource == "inodes" for item in shortages)


def image_gc_bytes_to_free(directory: Path) -> int:
    """Return how many bytes image GC must free on a filesystem, 0 if it has enough space."""
    disk = os.statvfs(directory if directory.exists() else "/")
    free = _free_disk_bytes(disk)
    return (
        _free_space_threshold_bytes(disk, _GC_STOP_THRESHOLD) - free
        if free < _free_space_threshold_bytes(disk, _GC_START_THRESHOLD)
        else 0
    )


def bytes_before_image_gc(directory: Path) -> int:
    """Return how much may be written to a filesystem that image GC would not free again."""
    disk = os.statvfs(directory if directory.exists() else "/")
    return _free_disk_bytes(disk) - _free_space_threshold_bytes(disk, _GC_STOP_THRESHOLD)


def disk_usage_bytes(*directories: Path) -> int:
    """Return the disk usage of directories, like `du`. Symbolic links are not followed."""
    return disk_usage(*directories)[0]


def disk_usage(*directories: Path) -> tuple[int, int]:
    """Return the bytes and the inodes that the files in directories use."""
    blocks = inodes = 0
    for stat in _stat_files_recursively(directories):
        blocks, inodes = blocks + stat.st_blocks, inodes + 1
    return blocks * _BLOCK_BYTES, inodes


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
    """Return the number of the host's processes and threads, and the kernel's limit for it."""
    used = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    limits = (Path("/proc/sys/kernel", name) for name in ("pid_max", "threads-max"))
    return used, min(int(limit.read_text()) for limit in limits if limit.exists())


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
