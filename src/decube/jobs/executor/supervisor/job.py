"""What all supervised jobs have, processes and pods: a masked log, deadlines and a result."""

from __future__ import annotations

import math
import signal
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.executor.supervisor.masking import SecretMasker
from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.directories import RunDirectory
    from decube.jobs.executor.supervisor.protocol import AttemptResult, EndCause
    from decube.jobs.executor.supervisor.slots import AttemptSlot
    from decube.jobs.executor.supervisor.spool import LogSpool

GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL, unless the executor or its lease sets another one."""
_KILL_AGAIN_S: Final = 1.0


class LeaseDeadlines(NamedTuple):
    """When jobs get SIGTERM and SIGKILL unless the lease is renewed, in seconds since boot."""

    stop_at_s: float = 0.0
    kill_at_s: float = 0.0


class JobFiles(NamedTuple):
    """Where a job's result, log and own files are."""

    slot: AttemptSlot
    spool: LogSpool
    directory: RunDirectory


class SupervisedJob(ABC):
    """A job that the supervisor has started: its log, deadlines and result."""

    def __init__(self, result: AttemptResult, files: JobFiles, secrets: list[str]) -> None:
        self.result = result
        self.slot, self._spool, self.directory = files
        self._kill_at_s = math.inf
        self._timeout_at_s = math.inf
        self._needs_lease = not result["keep"]
        self._is_stopping = False
        self._flushed_bytes = 0
        self._mask = SecretMasker(secret.encode("latin-1") for secret in secrets)
        self._cause: EndCause = "exit"

    def log(self, output: bytes) -> None:
        """Write the job's output into its log, with secrets masked."""
        if not self._spool.is_full:
            self._spool.write(self._mask.feed(output))

    def note(self, message: str) -> None:
        """Write a message from DeCube into the job's log."""
        self._spool.note(message)

    def flush_log(self) -> bool:
        """Write output that waits for disk space; return whether the log grew since last time."""
        self._spool.flush()
        before, self._flushed_bytes = self._flushed_bytes, self._spool.size
        return self._flushed_bytes > before

    @property
    def log_bytes(self) -> int:
        """The size of the log."""
        return self._spool.size

    def due_s(self, lease: LeaseDeadlines) -> float:
        """Return the job's next deadline: its timeout, the lease's end, or SIGKILL."""
        lease_end_s = lease.stop_at_s if self._needs_lease else math.inf
        return min(self._timeout_at_s, self._kill_at_s, lease_end_s)

    def enforce_deadlines(self, now_s: float, lease: LeaseDeadlines) -> None:
        """Stop the job if its timeout or lease has expired, and kill it after the grace period."""
        if self._needs_lease and now_s >= lease.stop_at_s:
            # This also shortens a grace period that has begun for another cause.
            self._needs_lease = False
            self.stop("lease", now_s, max(0.0, lease.kill_at_s - now_s))
        if now_s >= self._timeout_at_s:
            self.stop("timeout", now_s, GRACE_S)
        if now_s >= self._kill_at_s:
            self.send_signal(signal.SIGKILL)
            self._kill_at_s = now_s + _KILL_AGAIN_S

    def progress(self) -> AttemptResult:
        """Return the result so far of a running job, with the current size of its log."""
        self.result["log_bytes"] = self._spool.size
        return self.result

    def stop(self, cause: EndCause, now_s: float, grace_s: float) -> None:
        """Send SIGTERM, and schedule SIGKILL after `grace_s`. The first cause is reported."""
        if not self._is_stopping:
            self._is_stopping, self._cause = True, cause
            self._timeout_at_s = math.inf
            self.send_signal(signal.SIGTERM)
        self._kill_at_s = min(self._kill_at_s, now_s + grace_s)

    @abstractmethod
    def send_signal(self, number: int) -> None:
        """Send SIGTERM or SIGKILL to the job."""

    def finish(self, exit_code: int | None, reason: str) -> None:
        """Close the log, and fill in the result."""
        self._spool.write(self._mask.finish())
        if tail := self._spool.close():
            self.result["log_tail"] = tail.decode("latin-1")
        self.result |= {
            "cause": self._cause,
            "exit_code": exit_code,
            "reason": reason,
            "finished_at": timestamp(),
            "log_bytes": self._spool.size,
        }
