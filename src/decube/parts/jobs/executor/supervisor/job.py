"""One running job: its process, its output, and when it must end."""

from __future__ import annotations

import math
import os
import signal
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.boot_clock import timestamp
from decube.parts.jobs.executor.supervisor.masking import Mask
from decube.parts.jobs.executor.supervisor.protocol import READ_BYTES

if TYPE_CHECKING:
    from decube.parts.jobs.executor.supervisor.cgroups import Cgroup
    from decube.parts.jobs.executor.supervisor.protocol import Cause, End
    from decube.parts.jobs.executor.supervisor.slots import Slot, Spool

GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL after a timeout."""
_PIPE_BYTES_MAX: Final = 1 << 20
_SIGNALLED: Final = 128
_KILL_AGAIN_S: Final = 1.0


class Lease(NamedTuple):
    """When jobs get SIGTERM and SIGKILL, in seconds since the boot."""

    stop_at_s: float = 0.0
    kill_at_s: float = 0.0


class Job:
    """A job that was started. `result` is complete after `finish`."""

    def __init__(self, result: End, slot: Slot, spool: Spool, secrets: list[str]) -> None:
        self.result = result
        self.slot = slot
        self.cgroup: Cgroup | None = None
        self.pid = 0
        self.output = -1
        self._kill_at_s = math.inf
        self._timeout_at_s = math.inf
        self._spool = spool
        self._mask = Mask(secret.encode("latin-1") for secret in secrets)
        self._cause: Cause = "exit"

    def began(self, pid: int, output: int, timeout_at_s: float) -> None:
        """Set the process, its output and its timeout."""
        self.pid, self.output, self._timeout_at_s = pid, output, timeout_at_s
        os.set_blocking(output, False)

    def note(self, text: str) -> None:
        """Write a line of our own into the log."""
        self._spool.write(f"[decube: {text}]\n".encode())

    def read(self) -> int | None:
        """Read what the job printed; return 0 at its end, and None if there is nothing now."""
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
        """Return when `check` has something to do."""
        if self._cause != "exit":
            return self._kill_at_s
        return self._timeout_at_s if self.result["keep"] else min(self._timeout_at_s, lease_stop_s)

    def check(self, now_s: float, lease: Lease) -> None:
        """Stop the job after its timeout and with the lease, and kill it if it does not end."""
        if now_s >= lease.stop_at_s and not self.result["keep"]:
            self.stop("lease", now_s, max(0.0, lease.kill_at_s - now_s))
        if now_s >= self._timeout_at_s:
            self.stop("timeout", now_s, GRACE_S)
        if now_s >= self._kill_at_s:
            self.send(signal.SIGKILL)
            self._kill_at_s = now_s + _KILL_AGAIN_S

    def so_far(self) -> End:
        """Return the result with the present size of the log."""
        self.result["log_bytes"] = self._spool.size
        return self.result

    def stop(self, cause: Cause, now_s: float, grace_s: float) -> None:
        """Ask the job to end, and kill it after the grace. The first cause is the reported one."""
        if self._cause == "exit":
            self._cause = cause
            self._timeout_at_s = math.inf
            self.send(signal.SIGTERM)
            self.send(signal.SIGCONT)  # a stopped process handles no other signal
        self._kill_at_s = min(self._kill_at_s, now_s + grace_s)

    def send(self, number: int) -> None:
        """Send a signal to the whole process group. The process must not be reaped yet."""
        try:
            os.killpg(self.pid, number)
        except ProcessLookupError:
            return

    def close_output(self) -> None:
        """Close the output. A process that still writes gets SIGPIPE."""
        if self.output >= 0:
            os.close(self.output)
            self.output = -1

    def finish(self, ended: os.waitid_result | None) -> None:
        """Read the rest of the output and complete the result. None if no process was started."""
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
        if ended is not None:
            result["exit_code"], result["reason"] = _exit_of(ended)


def _exit_of(ended: os.waitid_result) -> tuple[int, str]:
    """Return the exit code as a shell reports it, and the signal in words."""
    if ended.si_code == os.CLD_EXITED:
        return ended.si_status, ""
    words = signal.strsignal(ended.si_status) or "unknown"
    return _SIGNALLED + ended.si_status, f"ended by signal {ended.si_status}: {words.lower()}"
