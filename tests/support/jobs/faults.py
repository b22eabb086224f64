"""Kills and pauses servers and executors at random, and lets each continue after some time."""

from __future__ import annotations

import os
import signal
import time
from typing import TYPE_CHECKING, Final

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fleet import TTL_S, power_cut
from tests.support.waiting import pause

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random  # noqa: TID251 - with a seed

    from tests.support.jobs.fleet import Fleet
    from tests.support.node import NodeProcess

_FAULT_S_MAX: Final = 1.6 * TTL_S


class Faults:
    """The faults of a fleet. `log` describes them in their order."""

    def __init__(self, fleet: Fleet, random: Random) -> None:
        self._fleet = fleet
        self._random = random
        self._ends: dict[NodeProcess | ExecutorProcess, tuple[float, Callable[[], None]]] = {}
        self.log: list[str] = []

    def begin(self) -> None:
        """Kill or pause a process that has no fault, but not the last server.

        Without any server, the request that follows would wait, and no fault could end.
        """
        servers = [server for server in self._fleet.servers if server not in self._ends]
        executors = [executor for executor in self._fleet.executors if executor not in self._ends]
        healthy = [*(servers if len(servers) > 1 else ()), *executors]
        if not healthy:
            return
        process = self._random.choice(healthy)
        is_executor = isinstance(process, ExecutorProcess)
        fault = self._random.choice((self._pause, self._kill, *(self._cut_power,) * is_executor))
        duration_s = self._random.uniform(0, _FAULT_S_MAX)
        self._note(f"{fault.__name__} {process.directory} for {duration_s:.1f} s")
        self._ends[process] = (time.monotonic() + duration_s, fault(process))

    def end(self, *, all_now: bool = False) -> None:
        """End the faults whose time is over."""
        for process, (until_s, heal) in list(self._ends.items()):
            if all_now or time.monotonic() >= until_s:
                self._note(f"end of the fault of {process.directory}")
                del self._ends[process]
                heal()

    def _note(self, text: str) -> None:
        self.log.append(f"{time.time():.3f} {text}")  # noqa: TID251 - as in the logs of servers

    def _pause(self, process: NodeProcess | ExecutorProcess) -> Callable[[], None]:
        pid = process.pid
        pause(pid)
        return lambda: os.kill(pid, signal.SIGCONT)

    def _kill(self, process: NodeProcess | ExecutorProcess) -> Callable[[], None]:
        process.kill()
        return self._restart(process)

    def _cut_power(self, process: NodeProcess | ExecutorProcess) -> Callable[[], None]:
        assert isinstance(process, ExecutorProcess)
        power_cut(process)
        return self._restart(process)

    def _restart(self, process: NodeProcess | ExecutorProcess) -> Callable[[], None]:
        def restart() -> None:
            if isinstance(process, ExecutorProcess):
                process.address = self._random.choice(self._fleet.servers).rest_address
                self._fleet.start(process)
            else:
                process.start()

        return restart
