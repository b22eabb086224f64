"""Enforces the memory and CPU limits of jobs with cgroup v2.

Each limited job has a cgroup under one parent. Root creates the parent at the top of the hierarchy.
Other users need a delegated cgroup, for example from systemd's `Delegate=yes`. Processes may only
be in leaf cgroups, so the executor and the supervisor move into a leaf of their own.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

_ROOT: Final = Path("/sys/fs/cgroup")
_PARENT: Final = "decube-executor"
_LEAF: Final = "executor"
_CONTROLLERS: Final = frozenset({"cpu", "memory"})
_PERIOD_US: Final = 100_000
_QUOTA_US_MIN: Final = 1000
"""The kernel rejects less."""


class JobCgroup:
    """The cgroup of one job."""

    def __init__(self, path: Path, memory_bytes: int, cpus: float) -> None:
        """Create the cgroup with its limits. Raises `OSError`."""
        self.path = path
        self._memory_bytes = memory_bytes
        path.mkdir(exist_ok=True)
        if memory_bytes:
            (path / "memory.max").write_text(str(memory_bytes))
            (path / "memory.oom.group").write_text("1")
            with contextlib.suppress(OSError):  # not all systems count swap
                (path / "memory.swap.max").write_text("0")
        if cpus:
            quota_us = max(_QUOTA_US_MIN, int(cpus * _PERIOD_US))
            (path / "cpu.max").write_text(f"{quota_us} {_PERIOD_US}")

    def oom_reason(self) -> str:
        """Return the failure reason if the job was OOM-killed, or ""."""
        with contextlib.suppress(OSError):
            events = (self.path / "memory.events").read_text().split()
            if int(events[events.index("oom_kill") + 1]):
                return f"it used more than its limit of {self._memory_bytes} bytes of memory"
        return ""

    def kill(self) -> None:
        """Kill all processes in the cgroup."""
        with contextlib.suppress(OSError):
            (self.path / "cgroup.kill").write_text("1")

    def remove(self) -> bool:
        """Try to delete the cgroup, and return whether it is gone."""
        try:
            self.path.rmdir()
        except FileNotFoundError:
            return True
        except OSError:
            return False
        return True


class JobCgroups:
    """Creates and deletes the cgroups of an executor's jobs."""

    def __init__(self) -> None:
        self._parent: Path | None = None
        self._ended: list[JobCgroup] = []

    def create(
        self, attempt: str, memory_bytes: int, cpus: float, own_processes: set[int]
    ) -> JobCgroup:
        """Return the cgroup of a new job. Raises `OSError` if limits cannot be enforced."""
        if self._parent is None:
            self._parent = _find_parent_cgroup(own_processes)
        return JobCgroup(self._parent / attempt, memory_bytes, cpus)

    def end(self, cgroup: JobCgroup) -> None:
        """Kill the remaining processes of a cgroup, and delete it once they have exited."""
        cgroup.kill()
        self._ended.append(cgroup)
        self.clean()

    def clean(self) -> None:
        """Delete the cgroups of ended jobs whose processes have all exited."""
        self._ended = [cgroup for cgroup in self._ended if not cgroup.remove()]


def _find_parent_cgroup(own_processes: set[int]) -> Path:
    """Return the parent of the jobs' cgroups. Raises `OSError` with the reason if there is none."""
    if not (_ROOT / "cgroup.controllers").exists():
        raise OSError("this system has no cgroup v2")
    if os.geteuid() == 0:
        with contextlib.suppress(OSError):
            _enable_controllers(_ROOT)
            return _create_parent_cgroup(_ROOT / _PARENT)
    own = _ROOT / _own_cgroup_path()
    others = {int(pid) for pid in (own / "cgroup.procs").read_text().split()} - own_processes
    if others and own != _ROOT:  # in a container, all processes belong to it
        raise OSError("other processes share the cgroup of the executor")
    if not os.access(own / "cgroup.subtree_control", os.W_OK):
        raise OSError("the executor has no cgroup of its own, as `Delegate=yes` in systemd gives")
    leaf = own / _LEAF
    leaf.mkdir(exist_ok=True)
    for pid in own_processes | others:
        with contextlib.suppress(ProcessLookupError):
            (leaf / "cgroup.procs").write_text(str(pid))
    _enable_controllers(own)
    return _create_parent_cgroup(own / _PARENT)


def _own_cgroup_path() -> str:
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return next(line for line in lines if line.startswith("0::")).removeprefix("0::/")


def _create_parent_cgroup(parent: Path) -> Path:
    parent.mkdir(exist_ok=True)
    _enable_controllers(parent)
    return parent


def _enable_controllers(parent: Path) -> None:
    """Enable the CPU and memory controllers for a cgroup's children. Raises `OSError`."""
    missing = _CONTROLLERS - {*(parent / "cgroup.subtree_control").read_text().split()}
    if missing:
        request = " ".join(f"+{name}" for name in sorted(missing))
        (parent / "cgroup.subtree_control").write_text(request)
