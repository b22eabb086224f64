"""What an executor needs from a runtime, which starts jobs and watches them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from decube.parts.jobs.executor.supervisor.protocol import Cause, End
    from decube.parts.jobs.protocol import Assignment


class Events(Protocol):
    """What a runtime reports, in the executor's loop. `attempt` is the text `RUN.NUMBER`."""

    def started(self, so_far: End, log: str) -> None:
        """Take notice that a job runs. `log` is the path of its log, "" if it has none."""
        ...

    def logged(self, attempt: str, size: int) -> None:
        """Take notice that the log has grown."""
        ...

    def ended(self, end: End, log: str) -> None:
        """Take the result of an attempt, which may not have started."""
        ...


class Runtime(Protocol):
    """Runs jobs."""

    async def open(self, events: Events) -> None:
        """Report the attempts of an earlier executor process, then all events. Can raise."""
        ...

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Move the end of the lease, in seconds since the boot. Jobs must have ended by then."""
        ...

    def start(self, assignment: Assignment) -> None:
        """Start a job."""
        ...

    def stop(self, attempt: str, cause: Cause, grace_s: float) -> None:
        """End a job: politely at first, by force after the grace."""
        ...

    def forget(self, attempt: str) -> None:
        """Delete what is left of an ended attempt."""
        ...

    async def close(self) -> None:
        """Leave the jobs that still run to the next executor process."""
        ...


def attempt_of(run: str, number: int) -> str:
    """Return the text for an attempt."""
    return f"{run}.{number}"


def split(attempt: str) -> tuple[str, int]:
    """Return the run and the number of an attempt."""
    run, _, number = attempt.rpartition(".")
    return run, int(number)
