"""The parent cgroup of all pods, like the kubelet's `kubepods`. Its limits protect the system.

With the systemd driver it is a slice, whose files systemd would reset, so systemd sets them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, get_args

from decube.cri.cgroup_stats import CgroupReader
from decube.cri.cgroups import PARENT, SLICE, CgroupDriver, cpu_weight, is_cgroup_v2
from decube.kit.errors import DecubeError, Internal, system_reason
from decube.kit.process.subprocesses import run_program

_ROOT: Final = Path("/sys/fs/cgroup")
_CONTROLLERS: Final = ("cpu", "memory", "pids")
_V1_HIERARCHIES: Final = (*_CONTROLLERS, "cpuacct")


class PodsLimits(NamedTuple):
    """The limits of all pods together. 0 means unlimited."""

    cpu_shares: int = 1024
    memory_bytes: int = 0
    pids: int = 0


class PodsMemory(NamedTuple):
    """What all pods use without the cache of files, and their limit; 0 if they have none."""

    used_bytes: int = 0
    limit_bytes: int = 0


class PodsCgroup:
    """The parent of the pods that have one cgroup driver. Tests give it another `name`."""

    def __init__(self, driver: CgroupDriver, name: str = "") -> None:
        self._driver = driver
        self._name = name or (SLICE if driver == "systemd" else PARENT)
        self._slice_limits: PodsLimits | None = None

    def exists(self) -> bool:
        """Return whether the cgroup exists."""
        return CgroupReader(self._name).exists()

    def read_memory(self) -> PodsMemory:
        """Return the memory of the pods, all 0 if the cgroup does not exist."""
        reader = CgroupReader(self._name)
        if (stats := reader.read_stats()) is None:
            return PodsMemory()
        used_bytes = max(0, (stats.memory_bytes or 0) - reader.read_file_cache_bytes())
        return PodsMemory(used_bytes, stats.memory_limit_bytes or 0)

    async def ensure_limits(self, limits: PodsLimits) -> None:
        """Create the cgroup, set its limits, and keep it from swapping. Raises `DecubeError`."""
        if self._driver == "systemd" and (limits != self._slice_limits or not self.exists()):
            properties = _slice_properties(limits)
            await run_program("systemctl", "set-property", "--runtime", self._name, *properties)
            await run_program("systemctl", "start", self._name)
            self._slice_limits = limits
        try:
            # The write of a lower memory limit blocks until the kernel has reclaimed the excess.
            await asyncio.to_thread(self._write_files, limits)
        except OSError as error:
            message = f"cannot limit the cgroup {self._name}: {system_reason(error)}"
            raise Internal(message) from error

    def _write_files(self, limits: PodsLimits) -> None:
        """Also for a slice: systemd only logs what the kernel rejects."""
        if self._driver == "cgroupfs":
            self._create()
        required, optional = _cgroup_files(limits)
        for name, value in (required | optional).items():
            hierarchy = _ROOT if is_cgroup_v2() else _ROOT / name.partition(".")[0]
            file = hierarchy / self._name / name
            if name in required or file.exists():
                file.write_text(value)

    def _create(self) -> None:
        if not is_cgroup_v2():
            for hierarchy in _V1_HIERARCHIES:
                (_ROOT / hierarchy / self._name).mkdir(exist_ok=True)
            return
        control = _ROOT / "cgroup.subtree_control"
        for controller in set(_CONTROLLERS) - set(control.read_text().split()):
            control.write_text(f"+{controller}")
        (_ROOT / self._name).mkdir(exist_ok=True)


async def remove_pods_limits(name: str = "") -> None:
    """Lift the limits that an agent has left. One of an earlier release would never change them."""
    for driver in get_args(CgroupDriver):
        if (cgroup := PodsCgroup(driver, name)).exists():
            with suppress(DecubeError):  # Then no agent can have set them either.
                await cgroup.ensure_limits(PodsLimits())


def _cgroup_files(limits: PodsLimits) -> tuple[dict[str, str], dict[str, str]]:
    """Return the content of the files that must exist, and of those that some kernels lack."""
    pids = {"pids.max": str(limits.pids or "max")}
    if is_cgroup_v2():
        cpu = {"cpu.weight": str(cpu_weight(limits.cpu_shares))}
        memory = {"memory.max": str(limits.memory_bytes or "max")}
        return cpu | memory | pids, {"memory.swap.max": "0"}
    cpu = {"cpu.shares": str(limits.cpu_shares)}
    memory = {"memory.limit_in_bytes": str(limits.memory_bytes or -1)}
    return cpu | memory | pids, {"memory.swappiness": "0"}  # New cgroups inherit it.


def _slice_properties(limits: PodsLimits) -> tuple[str, ...]:
    return (
        f"CPUWeight={cpu_weight(limits.cpu_shares)}",
        f"MemoryMax={limits.memory_bytes or 'infinity'}",
        "MemorySwapMax=0",
        f"TasksMax={limits.pids or 'infinity'}",
    )
