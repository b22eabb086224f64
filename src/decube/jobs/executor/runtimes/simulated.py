"""The runtime `simulated`, for load tests: it starts nothing, and variables script the result.

| variable | meaning | default |
|---|---|---|
| `SIMULATED_SECONDS` | how long the job runs | 0 |
| `SIMULATED_EXIT_CODE` | its exit code | 0 |

Each declared output gets the value `simulated`, and each declared result is an empty file.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.runtimes.interface import RuntimeEvents, attempt_key
from decube.jobs.executor.supervisor.directories import RunDirectory
from decube.kit.boot_clock import seconds_since_boot, timestamp

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import AttemptResult, EndCause
    from decube.jobs.protocol import Assignment

SECONDS: Final = "SIMULATED_SECONDS"
EXIT_CODE: Final = "SIMULATED_EXIT_CODE"
_STOPPED: Final = 128 + signal.SIGTERM


class SimulatedJobRuntime:
    """A runtime that only pretends to run jobs. They produce no logs."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._events: RuntimeEvents | None = None
        self._running: dict[str, tuple[AttemptResult, asyncio.TimerHandle]] = {}
        self._stop_at_s = 0.0

    async def open(self, events: RuntimeEvents) -> None:
        """Register the callbacks that are told when simulated jobs start and end."""
        self._events = events

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:  # noqa: ARG002 - of the protocol
        """Extend the lease of the simulated jobs."""
        self._stop_at_s = stop_at_s

    def start(self, assignment: Assignment) -> None:
        """Start a timer for a job, or finish it at once if it has no duration."""
        attempt, variables = attempt_key(assignment.run, assignment.attempt), assignment.environment
        result: AttemptResult = {
            "id": attempt,
            "cause": "exit",
            "exit_code": int(_parse_number(variables.get(EXIT_CODE, ""))),
            "reason": "",
            "started_at": timestamp(),
            "finished_at": "",
            "log_bytes": 0,
            "keep": assignment.task.on_lost == "keep",
        }
        with contextlib.suppress(OSError):  # then the run fails for what it lacks
            _write_artifacts(assignment)
        seconds = _parse_number(variables.get(SECONDS, ""))
        if not seconds:
            self._emit_job_result(result)
            return
        timer = asyncio.get_running_loop().call_later(seconds, self._finish_job, attempt)
        self._running[attempt] = (result, timer)
        if self._events is not None:
            self._events.started(result, "")

    def _finish_job(self, attempt: str) -> None:
        result, _ = self._running.pop(attempt)
        if seconds_since_boot() >= self._stop_at_s and not result["keep"]:
            result["cause"] = "lease"
        self._emit_job_result(result)

    def _emit_job_result(self, result: AttemptResult) -> None:
        result["finished_at"] = timestamp()
        if self._events is not None:
            self._events.ended(result, "")

    def stop(self, attempt: str, cause: EndCause, grace_s: float) -> None:  # noqa: ARG002 - as above
        """Finish a simulated job as if SIGTERM had killed it."""
        if attempt in self._running:
            result, timer = self._running.pop(attempt)
            timer.cancel()
            result["cause"], result["exit_code"] = cause, _STOPPED
            self._emit_job_result(result)

    def forget(self, attempt: str) -> None:
        """Delete the inputs and results of an attempt, if it has any."""
        shutil.rmtree(RunDirectory(self._directory, attempt).path, ignore_errors=True)

    async def close(self) -> None:
        """Cancel the timers of all simulated jobs."""
        for _, timer in self._running.values():
            timer.cancel()


def _write_artifacts(assignment: Assignment) -> None:
    task, variables = assignment.task, assignment.environment
    if task.outputs:
        lines = "".join(f"{name}=simulated\n" for name in task.outputs)
        Path(variables["DECUBE_OUTPUTS"]).write_text(lines, encoding="utf-8")
    for pattern in task.results:
        path = Path(variables["DECUBE_RESULTS"], pattern)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()


def _parse_number(text: str) -> float:
    return float(text) if text.replace(".", "", 1).isdecimal() else 0.0
