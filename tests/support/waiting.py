"""Tests wait for a state, with a time limit that only a failure reaches."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import ManualClock
    from decube.kit.errors import DecubeError

# Long enough for a busy machine, and below a test's time limit, so that this error comes first.
WAIT_S_MAX: Final = 60.0
_POLL_INTERVAL_S: Final = 0.02
_PAUSE_S_MAX: Final = 0.5


def wait_until(holds: Callable[[], object], what: str, limit_s: float = WAIT_S_MAX) -> None:
    """Wait for a state that another process or thread reaches."""
    first = began = time.monotonic()
    deadline = began + limit_s
    while not holds():
        now = time.monotonic()
        assert now < deadline, f"timeout: {what}"
        # A check that runs a command leaves half of the time to what it waits for, and a long
        # wait checks less often.
        pause_s = min(max(now - began, (now - first) / 10, _POLL_INTERVAL_S), _PAUSE_S_MAX)
        time.sleep(pause_s)  # noqa: TID251 - polls another process
        began = time.monotonic()


async def wait_until_asleep(clock: ManualClock, tasks: int = 1) -> None:
    """Wait until this number of tasks sleeps on a manual clock, which has no event for it."""
    async with asyncio.timeout(WAIT_S_MAX):
        while clock.sleepers < tasks:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def wait_until_rejected(
    kind: type[DecubeError], call: Callable[[], Awaitable[object]]
) -> None:
    """Repeat a request until it is rejected in this way; others are accepted until then."""
    async with asyncio.timeout(WAIT_S_MAX):
        while True:
            try:
                await call()
            except kind:
                return
            await asyncio.sleep(_POLL_INTERVAL_S)


def pause(pid: int) -> None:
    """Stop a process with SIGSTOP, and wait until none of its threads runs."""
    os.kill(pid, signal.SIGSTOP)

    def have_stopped() -> bool:
        try:
            stats = [(task / "stat").read_text() for task in Path(f"/proc/{pid}/task").iterdir()]
        except FileNotFoundError:  # a thread has ended
            return False
        return all(stat.rpartition(")")[2].split()[0] == "T" for stat in stats)

    wait_until(have_stopped, f"all threads of process {pid} have stopped")
