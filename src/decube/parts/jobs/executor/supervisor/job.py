"""One supervised job: its process group, its masked output, and its deadlines."""

from __future__ import annotations

import math
import os
import signal
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.boot_clock import timestamp
from decube.parts.jobs.executor.supervisor.masking import SecretMasker
from decube.parts.jobs.executor.supervisor.protocol import READ_BYTES, AttemptResult, EndCause

if TYPE_CHECKING:
    from decube.parts.jobs.executor.supervisor.cgroups import JobCgroup
    from decube.parts.jobs.executor.supervisor.slots import AttemptSlot, LogSpool

GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL after a timeout."""
_PIPE_BYTES_MAX: Final = 1 << 20
_SIGNALLED: Final = 128
_KILL_AGAIN_S: Final = 1.0


class LeaseDeadlines(NamedTuple):
    """When jobs get SIGTERM and SIGKILL unless the lease is renewed, in seconds since boot."""

    stop_at_s: float = 0.0
    kill_at_s: float = 0.0


class SupervisedJob:
    """A job that the supervisor has started: its process, log, deadlines and result."""

    def __init__(
        self, result: AttemptResult, slot: AttemptSlot, spool: LogSpool, secrets: list[str]
    ) -> None:
        self.result = result
        self.slot = slot
        self.cgroup: JobCgroup | None = None
        self.pid = 0
        self.output = -1
        self._kill_at_s = math.inf
        self._timeout_at_s = math.inf
        self._spool = spool
        self._mask = SecretMasker(secret.encode("latin-1") for secret in secrets)
        self._cause: EndCause = "exit"

    def began(self, pid: int, output: int, timeout_at_s: float) -> None:
        """Record that the job has started, with its process, output pipe and timeout."""
        self.pid, self.output, self._timeout_at_s = pid, output, timeout_at_s
        os.set_blocking(output, False)

    def note(self, message: str) -> None:
        """Write a message from DeCube into the job's log."""
        self._spool.write(f"[decube: {message}]\n".encode())

    def read(self) -> int | None:
        """Copy the job's output to its log; return the size, 0 at EOF, None if it would block."""
        try:
            data = os.read(self.output, READ_BYTES)
        except BlockingIOError:
            return None
        if not self._spool.is_full:
            self._spool.write(self._mask.feed(data))
        return len(data)

    @property
    def log_bytes(self) -> int:
        """The size of the log."""
        return self._spool.size

    def due_s(self, lease_stop_s: float) -> float:
        """Return the job's next deadline: its timeout, the lease's end, or SIGKILL."""
        if self._cause != "exit":
            return self._kill_at_s
        return self._timeout_at_s if self.result["keep"] else min(self._timeout_at_s, lease_stop_s)

    def enforce_deadlines(self, now_s: float, lease: LeaseDeadlines) -> None:
        """Stop the job if its timeout or lease has expired, and kill it after the grace period."""
        if now_s >= lease.stop_at_s and not self.result["keep"]:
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
        if self._cause == "exit":
            self._cause = cause
            self._timeout_at_s = math.inf
            self.send_signal(signal.SIGTERM)
            self.send_signal(signal.SIGCONT)  # a stopped process handles no other signal
        self._kill_at_s = min(self._kill_at_s, now_s + grace_s)

    def send_signal(self, signal_number: int) -> None:
        """Send a signal to the whole process group. The process must not be reaped yet."""
        try:
            os.killpg(self.pid, signal_number)
        except ProcessLookupError:
            return

    def close_output(self) -> None:
        """Close the output. A process that still writes gets SIGPIPE."""
        if self.output >= 0:
            os.close(self.output)
            self.output = -1

    def finish(self, status: os.waitid_result | None) -> None:
        """Read the job's last output and fill in its result. `status` is None if it never ran."""
        pieces_left = _PIPE_BYTES_MAX // READ_BYTES
        while self.output >= 0 and pieces_left and self.read():
            pieces_left -= 1
        self.close_output()
        self._spool.write(self._mask.finish())
        self._spool.close()
        result = self.result
        result["cause"] = self._cause
        result["finished_at"] = timestamp()
        result["log_bytes"] = self._spool.size
        if status is not None:
            result["exit_code"], result["reason"] = _exit_status(status)


def _exit_status(status: os.waitid_result) -> tuple[int, str]:
    """Return the exit code as a shell reports it, and a description of any fatal signal."""
    if status.si_code == os.CLD_EXITED:
        return status.si_status, ""
    description = signal.strsignal(status.si_status) or "unknown"
    return (
        _SIGNALLED + status.si_status,
        f"ended by signal {status.si_status}: {description.lower()}",
    )
