"""Sends SIGTERM to all processes of a container on this machine. The CRI signals only the first.

That one, the command, is process 1 of a PID namespace. The kernel discards the signals that it does
not handle, and kills all others when it exits. So a shell without a trap would continue with its
script once SIGTERM has ended its child, and killing the shell would cut the child's clean-up short.
Such a command is therefore stopped by SIGSTOP until the others have ended.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.backoff import Backoff, BackoffPolicy

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

_PROC: Final = Path("/proc")
_POLLS: Final = BackoffPolicy(initial_s=0.002, max_s=0.2)
_STOP_POLLS_MAX: Final = 10
_SIGNAL_MASKS: Final = ("SigCgt", "SigBlk", "SigIgn")


class _Process(NamedTuple):
    """A live process of a container. `pid` and `group` are valid in our PID namespace."""

    pid: int
    group: int
    is_command: bool
    is_stopped: bool
    handles_sigterm: bool


async def terminate_processes(container_id: str, kill: Callable[[], Awaitable[None]]) -> bool:
    """Send SIGTERM to all processes. If the command does not handle it, `kill` follows the others.

    Returns False if the command is not visible here, as in a virtual machine.
    """
    processes = await _processes_of(container_id)
    command = next((process for process in processes if process.is_command), None)
    if command is None or not _send(command.pid, signal.SIGSTOP):
        return False
    # While a process waits in `sigwait`, as tini does, its masks do not show the awaited signals.
    polls = Backoff(_POLLS)
    while command and not command.is_stopped and polls.failures < _STOP_POLLS_MAX:
        await polls.pause()
        command = _read_process(command.pid, container_id)
    if command is None:
        return True
    processes = await _processes_of(container_id)
    # Unlike the signal to a process, that to a group also reaches a child that is being forked.
    for group in {process.group for process in processes}:
        _send(-group, signal.SIGTERM)
    for process in processes:
        if command.handles_sigterm or not process.is_command:
            _send(process.pid, signal.SIGCONT)
    if not command.handles_sigterm:
        while any(not process.is_command for process in await _processes_of(container_id)):
            await polls.pause()
        await kill()
    return True


def _send(target: int, number: int) -> bool:
    try:
        os.kill(target, number)
    except OSError:
        return False
    return True


async def _processes_of(container_id: str) -> list[_Process]:
    def scan() -> list[_Process]:
        pids = (int(path.name) for path in _PROC.iterdir() if path.name.isdigit())
        return [process for pid in pids if (process := _read_process(pid, container_id))]

    return await asyncio.to_thread(scan)


def _read_process(pid: int, container_id: str) -> _Process | None:
    """Return a process if it is alive and in the container, whose id is part of its cgroup."""
    status: dict[str, list[str]] = {}
    with suppress(OSError):
        if container_id.encode() in (_PROC / f"{pid}/cgroup").read_bytes():
            lines = (_PROC / f"{pid}/status").read_text(errors="replace").split("\n")
            status = {line.partition(":")[0]: line.partition(":")[2].split() for line in lines}
    # One id for each nested PID namespace. A group of 0 is outside of the innermost one.
    pids, groups = status.get("NSpid", []), status.get("NSpgid", [])
    if not pids[1:] or groups[-1] == "0":
        return None
    if status["State"][0] in "ZX" and status["Threads"] == ["1"]:
        return None
    sigterm = 1 << signal.SIGTERM - 1
    return _Process(
        pid=pid,
        group=int(groups[0]),
        is_command=pids[1:] == ["1"],
        is_stopped=status["State"][0] == "T",
        handles_sigterm=any(int(status[mask][0], 16) & sigterm for mask in _SIGNAL_MASKS),
    )
