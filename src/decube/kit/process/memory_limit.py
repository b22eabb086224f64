"""How much memory this process may use."""

from __future__ import annotations

from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_PROC: Final = Path("/proc")
_CGROUP_ROOT: Final = Path("/sys/fs/cgroup")


def memory_limit_bytes(proc: Path = _PROC, groups: Path = _CGROUP_ROOT) -> int | None:
    """Return the lowest memory limit of the process's cgroup and its ancestors (v1 or v2).

    Without a limit, return the machine's memory, or None if that is unreadable too.
    """
    limits = [_read_memory_limit(file) for file in _cgroup_limit_files(proc, groups)]
    limits.append(_machine_memory_bytes(proc))
    return min((limit for limit in limits if limit is not None), default=None)


def _cgroup_limit_files(proc: Path, groups: Path) -> Iterator[Path]:
    try:
        lines = (proc / "self" / "cgroup").read_text().splitlines()
    except OSError:
        lines = ["0::/", "1:memory:/"]
    for line in lines:
        _, controllers, group = line.split(":", 2)
        if not controllers:
            candidates = [(groups, "memory.max"), (groups / "unified", "memory.max")]
        elif "memory" in controllers.split(","):
            candidates = [(groups / "memory", "memory.limit_in_bytes")]
        else:
            continue
        path = PurePosixPath(group)
        for parent in (path, *path.parents):
            for root, name in candidates:
                yield root / str(parent).lstrip("/") / name


def _read_memory_limit(file: Path) -> int | None:
    """Return the number in a file; None without a file, and for `max`."""
    try:
        content = file.read_text().strip()
    except OSError:
        return None
    return int(content) if content.isdecimal() else None


def _machine_memory_bytes(proc: Path) -> int | None:
    try:
        first, *_ = (proc / "meminfo").read_text().splitlines()
    except OSError:
        return None
    return int(first.split()[1]) * 1024
