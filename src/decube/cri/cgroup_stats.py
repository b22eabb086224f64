"""Reads the usage and limits of a cgroup, in v1 and v2, as cAdvisor defines them.

A value is None if the kernel lacks its file. The CRI reports only a few of them.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cri.cgroups import PodCgroup, is_cgroup_v2

if TYPE_CHECKING:
    from collections.abc import Mapping

_ROOT: Final = Path("/sys/fs/cgroup")
TICK_NS: Final = 10**9 // os.sysconf("SC_CLK_TCK")
_UNLIMITED_BYTES_MIN: Final = 1 << 62
_SHARES_PER_WEIGHT: Final = 10.24
_SCOPE_PREFIXES: Final = ("cri-containerd", "crio")


class DiskIo(NamedTuple):
    """The operations and bytes that a cgroup has transferred on one device."""

    reads: int
    writes: int
    read_bytes: int
    write_bytes: int


class CgroupUsage(NamedTuple):
    """The two figures of `CgroupStats` that every cgroup has."""

    cpu_ns: int
    working_set_bytes: int


@dataclass(frozen=True, kw_only=True, slots=True)
class CgroupStats:
    """The cumulative usage of a cgroup. The working set is its memory without inactive files."""

    cpu_ns: int
    working_set_bytes: int
    cpu_user_ns: int | None = None
    cpu_system_ns: int | None = None
    cpu_periods: int | None = None
    cpu_throttled_periods: int | None = None
    cpu_throttled_ns: int | None = None
    cpu_period_us: int | None = None
    cpu_quota_us: int | None = None
    cpu_shares: int | None = None
    memory_bytes: int | None = None
    memory_bytes_peak: int | None = None
    memory_limit_bytes: int | None = None
    """0 without a limit."""
    memory_limit_hits: int | None = None
    rss_bytes: int | None = None
    cache_bytes: int | None = None
    mapped_file_bytes: int | None = None
    swap_bytes: int | None = None
    page_faults: int | None = None
    major_page_faults: int | None = None
    oom_kills: int | None = None
    threads: int | None = None
    disks: Mapping[str, DiskIo] = field(default_factory=dict)
    """By device, such as `/dev/sda`."""


class CgroupReader:
    """Reads the cgroup with a path such as `decube/podUID`, which can vanish at any time."""

    def __init__(self, path: str, root: Path = _ROOT, *, is_v2: bool | None = None) -> None:
        self.path = path
        self._root = root
        self._is_v2 = is_cgroup_v2() if is_v2 is None else is_v2

    def exists(self) -> bool:
        """Return whether the cgroup exists."""
        return Path(self._directory("memory")).is_dir()

    def find_child(self, container_id: str) -> CgroupReader | None:
        """Return the cgroup of a container or sandbox in a pod's, whatever the runtime calls it."""
        scopes = (f"{prefix}-{container_id}.scope" for prefix in _SCOPE_PREFIXES)
        for name in (container_id, *scopes):
            child = CgroupReader(f"{self.path}/{name}", self._root, is_v2=self._is_v2)
            if child.exists():
                return child
        return None

    def read_process_ids(self) -> list[int]:
        """Return the processes that are directly in the cgroup."""
        return [int(pid) for pid in self._read("cgroup.procs", "memory").split()]

    def read_all_process_ids(self) -> list[int]:
        """Return the processes in the cgroup and in those below it."""
        top = self._directory("memory")
        below = (f"{self.path}{folder.removeprefix(top)}" for folder, _, _ in os.walk(top))
        readers = (CgroupReader(path, self._root, is_v2=self._is_v2) for path in below)
        return [pid for reader in readers for pid in reader.read_process_ids()]

    def read_usage(self) -> CgroupUsage | None:
        """Return the CPU time and working set as `read_stats` does, from a third of its files."""
        memory = self._read_table("memory.stat")
        if self._is_v2:
            cpu_us = self._read_table("cpu.stat").get("usage_usec")
            cpu_ns = None if cpu_us is None else cpu_us * 1000
            used, inactive = self._read_number("memory.current"), memory.get("inactive_file", 0)
        else:
            cpu_ns, used = map(self._read_number, ("cpuacct.usage", "memory.usage_in_bytes"))
            inactive = memory.get("total_inactive_file", 0)
        if cpu_ns is None or used is None:
            return None
        return CgroupUsage(cpu_ns, max(0, used - inactive))

    def read_file_cache_bytes(self) -> int:
        """Return the memory that caches files on disks, which the kernel can reclaim."""
        memory, prefix = self._read_table("memory.stat"), "" if self._is_v2 else "total_"
        return sum(memory.get(f"{prefix}{state}_file", 0) for state in ("active", "inactive"))

    def read_stats(self) -> CgroupStats | None:
        """Return the stats, or None if the cgroup is gone or accounts no CPU time or memory."""
        return self._read_v2() if self._is_v2 else self._read_v1()

    def _read_v2(self) -> CgroupStats | None:
        cpu, memory = self._read_table("cpu.stat"), self._read_table("memory.stat")
        used, events = self._read_number("memory.current"), self._read_table("memory.events")
        if used is None or "usage_usec" not in cpu:
            return None
        quota, _, period = self._read("cpu.max").strip().partition(" ")
        weight, has_quota = self._read_number("cpu.weight"), quota.isdecimal()
        return CgroupStats(
            cpu_ns=cpu["usage_usec"] * 1000,
            working_set_bytes=max(0, used - memory.get("inactive_file", 0)),
            cpu_user_ns=cpu.get("user_usec", 0) * 1000,
            cpu_system_ns=cpu.get("system_usec", 0) * 1000,
            cpu_periods=cpu.get("nr_periods") if has_quota else None,
            cpu_throttled_periods=cpu.get("nr_throttled") if has_quota else None,
            cpu_throttled_ns=cpu.get("throttled_usec", 0) * 1000 if has_quota else None,
            cpu_period_us=int(period) if period else None,
            cpu_quota_us=int(quota) if has_quota else None,
            cpu_shares=weight and round(weight * _SHARES_PER_WEIGHT),
            memory_bytes=used,
            memory_bytes_peak=self._read_number("memory.peak"),
            memory_limit_bytes=self._read_number("memory.max") or 0,
            memory_limit_hits=events.get("max"),
            rss_bytes=memory.get("anon"),
            cache_bytes=memory.get("file"),
            mapped_file_bytes=memory.get("file_mapped"),
            swap_bytes=self._read_number("memory.swap.current") or 0,
            page_faults=memory.get("pgfault"),
            major_page_faults=memory.get("pgmajfault"),
            oom_kills=events.get("oom_kill"),
            threads=self._read_number("pids.current"),
            disks=self._read_disks_v2(),
        )

    def _read_v1(self) -> CgroupStats | None:
        cpu_ns, used = map(self._read_number, ("cpuacct.usage", "memory.usage_in_bytes"))
        if cpu_ns is None or used is None:
            return None
        ticks, memory = self._read_table("cpuacct.stat"), self._read_table("memory.stat")
        quota_us = self._read_number("cpu.cfs_quota_us")
        throttling = self._read_table("cpu.stat") if quota_us else {}
        limit = self._read_number("memory.limit_in_bytes") or 0
        return CgroupStats(
            cpu_ns=cpu_ns,
            working_set_bytes=max(0, used - memory.get("total_inactive_file", 0)),
            cpu_user_ns=ticks.get("user", 0) * TICK_NS,
            cpu_system_ns=ticks.get("system", 0) * TICK_NS,
            cpu_periods=throttling.get("nr_periods"),
            cpu_throttled_periods=throttling.get("nr_throttled"),
            cpu_throttled_ns=throttling.get("throttled_time"),
            cpu_period_us=self._read_number("cpu.cfs_period_us"),
            cpu_quota_us=quota_us,
            cpu_shares=self._read_number("cpu.shares"),
            memory_bytes=used,
            memory_bytes_peak=self._read_number("memory.max_usage_in_bytes"),
            memory_limit_bytes=limit if limit < _UNLIMITED_BYTES_MIN else 0,
            memory_limit_hits=self._read_number("memory.failcnt"),
            rss_bytes=memory.get("total_rss"),
            cache_bytes=memory.get("total_cache"),
            mapped_file_bytes=memory.get("total_mapped_file"),
            swap_bytes=memory.get("total_swap", 0),
            page_faults=memory.get("total_pgfault"),
            major_page_faults=memory.get("total_pgmajfault"),
            oom_kills=self._read_table("memory.oom_control").get("oom_kill"),
            threads=self._read_number("pids.current"),
            disks=self._read_disks_v1(),
        )

    def _read_disks_v2(self) -> dict[str, DiskIo]:
        """Parse lines like `8:0 rbytes=4096 wbytes=0 rios=1 wios=0`."""
        disks = {}
        for device, *pairs in map(str.split, self._read("io.stat").splitlines()):
            counts = dict(pair.split("=", 1) for pair in pairs if "=" in pair)
            values = (int(counts.get(name, 0)) for name in ("rios", "wios", "rbytes", "wbytes"))
            disks[_device_path(device)] = DiskIo(*values)
        return disks

    def _read_disks_v1(self) -> dict[str, DiskIo]:
        """Parse lines like `8:0 Read 4096`."""
        operations = self._read_table("blkio.throttle.io_serviced_recursive")
        sizes = self._read_table("blkio.throttle.io_service_bytes_recursive")
        devices = (key.removesuffix(" Read") for key in operations if key.endswith(" Read"))
        return {
            _device_path(device): DiskIo(
                *(
                    table.get(f"{device} {direction}", 0)
                    for table in (operations, sizes)
                    for direction in ("Read", "Write")
                )
            )
            for device in devices
        }

    def _read_number(self, name: str) -> int | None:
        """Return the number in a file, None for `max` and -1."""
        text = self._read(name).strip()
        return int(text) if text.isdecimal() else None

    def _read_table(self, name: str) -> dict[str, int]:
        rows = (line.rpartition(" ") for line in self._read(name).splitlines())
        return {key: int(value) for key, _, value in rows if value.isdecimal()}

    def _read(self, name: str, controller: str = "") -> str:
        path = f"{self._directory(controller or name.partition('.')[0])}/{name}"
        # A scrape reads thousands of these, and `Path` would double its CPU time.
        with suppress(OSError), open(path, "rb", buffering=0) as file:  # noqa: PTH123
            return file.readall().decode()
        return ""

    def _directory(self, controller: str) -> str:
        return f"{self._root}/{'' if self._is_v2 else controller}/{self.path}"


def _device_path(numbers: str) -> str:
    """Return the path of the block device with a major and minor number, such as `8:0`."""
    with suppress(OSError):
        return f"/dev/{Path('/sys/dev/block', numbers).readlink().name}"
    return numbers


def find_container_cgroup(pod_uid: str, container_id: str) -> CgroupReader | None:
    """Return the cgroup of a pod's container, or None if it has none on this machine."""
    parents = map(CgroupReader, PodCgroup(pod_uid).paths())
    return next(filter(None, (parent.find_child(container_id) for parent in parents)), None)
