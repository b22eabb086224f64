"""The cgroup that the containers of a pod share, like the kubelet's `PodContainerManager`.

The runtime creates it as the parent of the sandbox's cgroup, but neither limits nor removes it. It
is `decube/podUID`, or `decube.slice/decube-podUID.slice` with the systemd driver, in the one
hierarchy of cgroup v2 or in each of v1.

systemd resets the files of a slice to what its unit says, so a slice also gets a unit file. systemd
reads that when the runtime first names the slice, and stops the slice after its last container.
"""

from __future__ import annotations

import asyncio
import math
import os
import shutil
import time
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.kit.errors import Internal, system_reason
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from decube.cri.types import Resources

CgroupDriver = Literal["cgroupfs", "systemd"]
PARENT: Final = "decube"
SLICE: Final = "decube.slice"
"""The parent of all pods, with the cgroupfs and with the systemd driver."""
CPU_PERIOD_US: Final = 100_000
_CPU_QUOTA_US_MIN: Final = 1_000
"""The kernel rejects a smaller quota."""
_CPU_WEIGHT_MAX: Final = 10_000
_ROOT: Final = Path("/sys/fs/cgroup")
_UNITS: Final = Path("/run/systemd/system")
_UNIT_PROPERTIES: Final = Path("/run/systemd/system.control")
"""Where `systemctl set-property --runtime` writes its drop-in files."""


class PodCgroup:
    """The cgroup of the pod with a uid."""

    def __init__(self, uid: str) -> None:
        # In the name of a slice, a dash separates the levels.
        self._slice = f"decube-pod{uid.replace('-', '_')}.slice"
        self._paths = {"cgroupfs": f"{PARENT}/pod{uid}", "systemd": f"{SLICE}/{self._slice}"}

    def paths(self) -> tuple[str, ...]:
        """Return the path that the cgroup has with each driver, relative to a hierarchy."""
        return tuple(self._paths.values())

    def name(self, driver: CgroupDriver) -> str:
        """Return the `cgroup_parent` of the pod's sandbox."""
        return self._slice if driver == "systemd" else f"/{self._paths[driver]}"

    def ensure_limits(self, driver: CgroupDriver, resources: Resources) -> None:
        """Set the limits, before the sandbox starts and before each container. Raises `Internal`.

        Files that do not exist are skipped: the runtime has not created the cgroup yet, or the
        kernel lacks their controller.
        """
        try:
            if driver == "systemd":
                resources = _with_quota_in_whole_percents(resources)
                self._write_unit(render_slice_unit(resources))
            for name, value in cgroup_files(resources, is_v2=is_cgroup_v2()).items():
                hierarchy = _ROOT if is_cgroup_v2() else _ROOT / name.partition(".")[0]
                if (file := hierarchy / self._paths[driver] / name).exists():
                    file.write_text(value)
        except OSError as error:
            message = f"cannot limit the cgroup {self.name(driver)}: {system_reason(error)}"
            raise Internal(message) from error

    async def resize(self, driver: CgroupDriver, resources: Resources) -> None:
        """Change the limits of a running pod. Raises `DecubeError`."""
        # The write of a lower memory limit blocks until the kernel has reclaimed the excess.
        await asyncio.to_thread(self.ensure_limits, driver, resources)
        if driver == "systemd":  # It would go back to the unit as it has loaded it.
            properties = _slice_properties(_with_quota_in_whole_percents(resources))
            await run_program("systemctl", "set-property", "--runtime", self._slice, *properties)

    def remove(self) -> None:
        """Remove the cgroup of either driver, after the pod's last sandbox has stopped."""
        self._remove_drop_ins()
        with suppress(OSError):
            (_UNITS / self._slice).unlink()
        for hierarchy in _hierarchies():
            for path in self._paths.values():
                with suppress(OSError):
                    (hierarchy / path).rmdir()

    def _write_unit(self, content: str) -> None:
        unit = _UNITS / self._slice
        if unit.exists() and unit.read_text() == content:
            return
        unit.write_text(content)
        self._remove_drop_ins()  # Those of an earlier resize would override the unit.
        # systemd finds new units by this time, which the kernel only advances once per tick.
        os.utime(_UNITS, ns=(time.time_ns(),) * 2)

    def _remove_drop_ins(self) -> None:
        shutil.rmtree(_UNIT_PROPERTIES / f"{self._slice}.d", ignore_errors=True)


def remove_container_cgroups(container_id: str) -> None:
    """Remove the cgroups that a killed runtime has left of a container, and of its pod if empty."""
    for hierarchy in _hierarchies():
        with suppress(OSError):  # containerd's default, for a sandbox without a parent
            (hierarchy / "k8s.io" / container_id).rmdir()
        for cgroup in list(hierarchy.glob(f"{PARENT}/pod*/{container_id}")):
            with suppress(OSError):
                cgroup.rmdir()
                cgroup.parent.rmdir()


def cgroup_files(resources: Resources, *, is_v2: bool) -> dict[str, str]:
    """Return the content of a cgroup's files by their names, which start with the controller."""
    quota_us, huge_pages = cpu_quota_us(resources.cpus), resources.huge_page_bytes
    if is_v2:
        limit = "max"
        files = {"cpu.weight": str(cpu_weight(resources.cpu_shares))}
        files["cpu.max"] = f"{quota_us or 'max'} {CPU_PERIOD_US}"
        files["memory.swap.max"] = "0"
    else:
        limit = "limit_in_bytes"
        files = {"cpu.shares": str(resources.cpu_shares)}
        files["cpu.cfs_quota_us"] = str(quota_us or -1)
    files[f"memory.{limit}"] = str(resources.memory_bytes or ("max" if is_v2 else -1))
    if resources.pids:
        files["pids.max"] = str(resources.pids)
    for size, limit_bytes in huge_pages.items():
        # With a limit on reservations, `mmap` fails instead of a later access, by SIGBUS.
        for counter in (limit, f"rsvd.{limit}"):
            files[f"hugetlb.{huge_page_size_name(size)}.{counter}"] = str(limit_bytes)
    return files


def render_slice_unit(resources: Resources) -> str:
    """Return the unit file of a pod's slice. systemd does not manage huge pages."""
    lines = ("[Unit]", "StopWhenUnneeded=yes", "[Slice]", *_slice_properties(resources))
    return "".join(f"{line}\n" for line in lines)


def _slice_properties(resources: Resources) -> tuple[str, ...]:
    quota = f"{round(resources.cpus * 100)}%" if resources.cpus else ""
    return (
        f"CPUWeight={cpu_weight(resources.cpu_shares)}",
        f"CPUQuota={quota}",
        f"MemoryMax={resources.memory_bytes or 'infinity'}",
        "MemorySwapMax=0",
        *([f"TasksMax={resources.pids}"] if resources.pids else []),
    )


def _with_quota_in_whole_percents(resources: Resources) -> Resources:
    """Round up as runc does for systemd: cgroup v1 rejects a quota above that of its parent."""
    return replace(resources, cpus=math.ceil(round(resources.cpus * 100, 1)) / 100)


@cache
def is_cgroup_v2() -> bool:
    """Return whether the host has only the unified hierarchy."""
    return (_ROOT / "cgroup.controllers").exists()


@cache
def has_oom_groups() -> bool:
    """Return whether cgroups have `memory.oom.group`. Some kernels boot without its controller."""
    return is_cgroup_v2() and "memory" in (_ROOT / "cgroup.controllers").read_text().split()


@cache
def has_swap_limits() -> bool:
    """Return whether cgroups have `memory.swap.max`. The host's root cgroup never has it."""
    return is_cgroup_v2() and any(
        any(_ROOT.glob(f"{level}memory.swap.max")) for level in ("", "*/")
    )


def cpu_quota_us(cpus: float) -> int:
    """Return the CPU time that a limit allows in each period, 0 without a limit."""
    return max(_CPU_QUOTA_US_MIN, round(cpus * CPU_PERIOD_US)) if cpus else 0


def huge_page_size_name(size_bytes: int) -> str:
    """Return the size of a huge page as the names of cgroup files have it: `2MB`."""
    shift, unit = next(
        pair for pair in ((30, "GB"), (20, "MB"), (10, "KB")) if size_bytes >> pair[0]
    )
    return f"{size_bytes >> shift}{unit}"


def _hierarchies() -> list[Path]:
    return [_ROOT] if is_cgroup_v2() else list(_ROOT.glob("*"))


def cpu_weight(shares: int) -> int:
    """Convert the shares of cgroup v1 as systemd does: one CPU has 1024, or the weight 100."""
    return min(max(1, round(shares * 100 / 1024)), _CPU_WEIGHT_MAX)
