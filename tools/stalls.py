"""Runs a command, and stalls its running threads at random, as an overloaded machine does.

    sudo python -m tools.stalls .venv/bin/pytest tests/integration/access

That makes rare races frequent. A stalled thread is in a frozen cgroup, which no program notices,
unlike SIGSTOP. It needs the freezer of cgroup v1. Containers have their own cgroups, and run on.
"""

from __future__ import annotations

import argparse
import os
import random  # noqa: TID251 - the scheduler makes each run different anyway
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

_FREEZER: Final = Path("/sys/fs/cgroup/freezer")
_TICK_S: Final = 0.02
_MEANS_MAX: Final = 5
"""The longest stall, as a multiple of the mean."""


class Staller:
    """Moves threads between the command's cgroup and a frozen one."""

    def __init__(self, stalls_per_s: float, mean_s: float) -> None:
        self._chance = stalls_per_s * _TICK_S
        self._mean_s = mean_s
        self._running = _FREEZER / f"stalls-{os.getpid()}"
        self._frozen = self._running / "frozen"
        self._ends_s: dict[str, float] = {}
        self._frozen.mkdir(parents=True)
        (self._frozen / "freezer.state").write_text("FROZEN")

    def enter(self) -> None:
        """Put the calling process into the command's cgroup."""
        (self._running / "cgroup.procs").write_text("0")

    def tick(self) -> None:
        """End the stalls that are due, and begin new ones."""
        now_s = time.monotonic()
        for thread in _threads_of(self._frozen):
            if self._ends_s.get(thread, 0) <= now_s:
                _move(thread, self._running)
        for thread in _threads_of(self._running):
            if random.random() < self._chance and _is_runnable(thread):  # noqa: S311
                self._ends_s[thread] = now_s + self._mean_s * min(random.expovariate(), _MEANS_MAX)
                _move(thread, self._frozen)

    def close(self) -> None:
        """Release the threads that are left, and remove the cgroups."""
        for cgroup in (self._frozen, self._running):
            while threads := _threads_of(cgroup):
                for thread in threads:
                    _move(thread, _FREEZER)
            cgroup.rmdir()


def _threads_of(cgroup: Path) -> list[str]:
    return (cgroup / "tasks").read_text().split()


def _move(thread: str, cgroup: Path) -> None:
    with suppress(ProcessLookupError):
        (cgroup / "tasks").write_text(thread)


def _is_runnable(thread: str) -> bool:
    try:
        stat = Path(f"/proc/{thread}/task/{thread}/stat").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return False
    return stat.rpartition(b") ")[2].startswith(b"R")


def main() -> int:
    """Run the command, and return its exit code."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rate", type=float, default=1.5, help="stalls in a second of running")
    parser.add_argument("--mean", type=float, default=0.2, help="the seconds of an average stall")
    parser.add_argument("command", nargs=argparse.PARSER)
    options = parser.parse_args()
    if not os.access(_FREEZER, os.W_OK):
        parser.error(f"it needs root, and the freezer of cgroup v1 at {_FREEZER}")
    staller = Staller(options.rate, options.mean)
    try:
        command = subprocess.Popen(options.command, preexec_fn=staller.enter)  # noqa: PLW1509 - there is one thread
        while command.poll() is None:
            staller.tick()
            time.sleep(_TICK_S)  # noqa: TID251 - the pace of the stalls
    finally:
        staller.close()
    return command.returncode


if __name__ == "__main__":
    sys.exit(main())
