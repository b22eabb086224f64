"""Finds the processes of jobs in `/proc`.

The supervisor is a subreaper: a process whose parent exits becomes its child, and is *adopted*. So
each process of a job descends from the job's command or from an adopted process. These are told
apart by their session, or by the key of the attempt in their environment.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

ATTEMPT_VARIABLE: Final = "DECUBE_ATTEMPT"
"""The environment variable that holds the key of the attempt."""
_PR_SET_CHILD_SUBREAPER: Final = 36


class ProcessTree:
    """The processes below the supervisor. `spawned` are the children that it started itself."""

    def __init__(self) -> None:
        """Make this process inherit its orphaned descendants."""
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self.spawned: set[int] = set()
        self._pid = os.getpid()
        self._children_file = f"/proc/{self._pid}/task/{self._pid}/children"
        # Without `CONFIG_PROC_CHILDREN`, all processes of the machine must be read.
        self._lists_children = os.access(self._children_file, os.R_OK)

    def adopted(self) -> list[int]:
        """Return the children whose first parent has exited."""
        children = self._children({self._pid})
        if self._lists_children:  # the main thread adopts them
            children = map(int, _read(self._children_file).split())
        return [pid for pid in children if pid not in self.spawned]

    def with_descendants(self, roots: Iterable[int]) -> set[int]:
        """Return some processes and all below them."""
        found: set[int] = set()
        generation = set(roots)
        while generation:
            found |= generation
            generation = set(self._children(generation)) - found
        return found

    def _children(self, parents: Collection[int]) -> Iterator[int]:
        if not self._lists_children:
            yield from (pid for pid in _all_pids() if _parent_of(pid) in parents)
            return
        for parent in parents:
            with contextlib.suppress(OSError):
                for thread in os.listdir(f"/proc/{parent}/task"):  # noqa: PTH208 - hot path
                    yield from map(int, _read(f"/proc/{parent}/task/{thread}/children").split())


def find_attempt_processes(attempts: Collection[str]) -> list[int]:
    """Return the pids of all processes whose environment marks them as part of these attempts."""
    return [pid for pid in _all_pids() if attempt_of(pid) in attempts]


def attempt_of(pid: int) -> str:
    """Return the attempt key in a process's environment, or "" if it is absent or unreadable."""
    start = f"{ATTEMPT_VARIABLE}=".encode()
    for variable in _read(f"/proc/{pid}/environ").split(b"\0"):
        if variable.startswith(start):
            return variable[len(start) :].decode(errors="replace")
    return ""


def session_of(pid: int) -> int | None:
    """Return the session id of a process, or None if it is gone."""
    try:
        return os.getsid(pid)
    except OSError:
        return None


def _all_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208 - many


def _parent_of(pid: int) -> int:
    fields = _read(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    return int(fields[1]) if fields else 0


def _read(path: str) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - hot path
            return file.read()
    except OSError:
        return b""
