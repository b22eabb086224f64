"""The interface between the executor and the runtimes that start and monitor its jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.protocol import AttemptResult, EndCause
    from decube.jobs.protocol import Assignment

EXCHANGE: Final = "exchange"
"""The directory next to a job's working directory that has its inputs, outputs and results."""
INPUTS, OUTPUTS, RESULTS, SCRIPTS = "inputs", "outputs", "results", "scripts"
POD_EXCHANGE_PATH: Final = "/run/decube-job"
"""Where a job in a pod sees that directory."""


class RuntimeEvents(Protocol):
    """The callbacks by which a runtime notifies the executor. Attempts are keyed `RUN.NUMBER`."""

    def started(self, progress: AttemptResult, log: str) -> None:
        """Handle the start of a job. `log` is the path of its log file, or ""."""
        ...

    def logged(self, attempt: str, size: int) -> None:
        """Handle the growth of a job's log to `size` bytes."""
        ...

    def ended(self, result: AttemptResult, log: str) -> None:
        """Handle the result of a run's attempt, even if its process never started."""
        ...


class JobRuntime(Protocol):
    """Starts, stops and monitors jobs for an executor, like a Nomad task driver."""

    async def open(self, events: RuntimeEvents) -> None:
        """Connect, report jobs left by an earlier executor process, then report new events."""
        ...

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Set when all jobs get SIGTERM and SIGKILL unless the executor's lease is renewed."""
        ...

    def start(self, assignment: Assignment) -> None:
        """Start the job that the server has assigned to this executor."""
        ...

    def stop(self, attempt: str, cause: EndCause, grace_s: float) -> None:
        """Stop a job with SIGTERM, and with SIGKILL after the grace period."""
        ...

    def forget(self, attempt: str) -> None:
        """Delete the result and the log of an ended attempt."""
        ...

    async def close(self) -> None:
        """Disconnect, leaving running jobs to the next executor process."""
        ...


def result_without_job(attempt: str, reason: str, cause: EndCause = "exit") -> AttemptResult:
    """Return the result of an attempt that ends before its job was started."""
    now = timestamp()
    return {
        "id": attempt,
        "cause": cause,
        "exit_code": None,
        "reason": reason,
        "started_at": now,
        "finished_at": now,
        "log_bytes": 0,
        "keep": False,
    }


def attempt_key(run: str, number: int) -> str:
    """Return the string `RUN.NUMBER` that identifies one attempt of a run."""
    return f"{run}.{number}"


def parse_attempt_key(attempt: str) -> tuple[str, int]:
    """Split an attempt key into the run id and the attempt number."""
    run, _, number = attempt.rpartition(".")
    return run, int(number)
