"""The runtime `simulated`, for load tests: it starts nothing, and jobs end as their variables say.

| variable | meaning | default |
|---|---|---|
| `SIMULATED_SECONDS` | how long the job runs | 0 |
| `SIMULATED_EXIT_CODE` | its exit code | 0 |
"""

from __future__ import annotations

import asyncio
import signal
from typing import TYPE_CHECKING, Final

from decube.kit.boot_clock import boot_s, timestamp
from decube.parts.jobs.executor.runtimes.interface import attempt_of

if TYPE_CHECKING:
    from decube.parts.jobs.executor.runtimes.interface import Events
    from decube.parts.jobs.executor.supervisor.protocol import Cause, End
    from decube.parts.jobs.protocol import Assignment

SECONDS: Final = "SIMULATED_SECONDS"
EXIT_CODE: Final = "SIMULATED_EXIT_CODE"
_STOPPED: Final = 128 + signal.SIGTERM


class Simulated:
    """Pretends to run jobs. They have no logs."""

    def __init__(self) -> None:
        self._events: Events | None = None
        self._running: dict[str, tuple[End, asyncio.TimerHandle]] = {}
        self._stop_at_s = 0.0

    async def open(self, events: Events) -> None:
        """Begin without earlier attempts."""
        self._events = events

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:  # noqa: ARG002 - of the protocol
        """Move the end of the lease."""
        self._stop_at_s = stop_at_s

    def start(self, assignment: Assignment) -> None:
        """Start a job, or end it at once."""
        attempt, variables = attempt_of(assignment.run, assignment.attempt), assignment.environment
        end: End = {
            "id": attempt,
            "cause": "exit",
            "exit_code": int(_number(variables.get(EXIT_CODE, ""))),
            "reason": "",
            "started_at": timestamp(),
            "finished_at": "",
            "log_bytes": 0,
            "keep": assignment.task.on_lost == "keep",
        }
        seconds = _number(variables.get(SECONDS, ""))
        if not seconds:
            self._end(end)
            return
        timer = asyncio.get_running_loop().call_later(seconds, self._finish, attempt)
        self._running[attempt] = (end, timer)
        if self._events is not None:
            self._events.started(end, "")

    def _finish(self, attempt: str) -> None:
        end, _ = self._running.pop(attempt)
        if boot_s() >= self._stop_at_s and not end["keep"]:
            end["cause"] = "lease"
        self._end(end)

    def _end(self, end: End) -> None:
        end["finished_at"] = timestamp()
        if self._events is not None:
            self._events.ended(end, "")

    def stop(self, attempt: str, cause: Cause, grace_s: float) -> None:  # noqa: ARG002 - as above
        """End a job."""
        if attempt in self._running:
            end, timer = self._running.pop(attempt)
            timer.cancel()
            end["cause"], end["exit_code"] = cause, _STOPPED
            self._end(end)

    def forget(self, attempt: str) -> None:
        """Keep nothing, as always."""

    async def close(self) -> None:
        """End all jobs."""
        for _, timer in self._running.values():
            timer.cancel()


def _number(text: str) -> float:
    return float(text) if text.replace(".", "", 1).isdecimal() else 0.0
