"""A job of the runtime `process`: its command, and every process that the command starts.

Signals go to all of them, and the job ends with the last one. The result is the command's.

| when the command has exited | the others |
|---|---|
| after SIGTERM | have the rest of the grace period |
| by itself | have `LINGER_S` to finish, as `tee` needs; then SIGTERM and the grace period |
| by itself, and the others are daemons | get SIGTERM at once, and the grace period |

A daemon has left the command's session and closed its output.
"""

from __future__ import annotations

import contextlib
import os
import signal
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.job import GRACE_S, JobFiles, SupervisedJob
from decube.jobs.executor.supervisor.process_tree import ProcessTree, attempt_of, session_of
from decube.jobs.executor.supervisor.protocol import READ_BYTES, AttemptResult, EndCause

if TYPE_CHECKING:
    from decube.jobs.executor.supervisor.cgroups import JobCgroup

LINGER_S: Final = 5.0
_KILLS_MAX: Final = 5
"""Processes that survive this many, such as those of another user, no longer delay the result."""
_PIPE_BYTES_MAX: Final = 1 << 20
_SIGNALLED: Final = 128


class ProcessJob(SupervisedJob):
    """A job's processes and the pipe of their output. `sessions` are those seen among them."""

    def __init__(
        self, result: AttemptResult, files: JobFiles, secrets: list[str], tree: ProcessTree
    ) -> None:
        super().__init__(result, files, secrets)
        self.cgroup: JobCgroup | None = None
        self.pid = 0
        self.output = -1
        self.sessions: set[int] = set()
        self._tree = tree
        self._exit: tuple[int, str] | None = None
        self._kills = 0

    def began(self, pid: int, output: int, timeout_at_s: float) -> None:
        """Record that the job has started, with its process, output pipe and timeout."""
        self.pid, self.output, self._timeout_at_s = pid, output, timeout_at_s
        self.sessions.add(pid)
        os.set_blocking(output, False)

    def read(self) -> int | None:
        """Copy the job's output to its log; return the size, 0 at EOF, None if it would block."""
        try:
            data = os.read(self.output, READ_BYTES)
        except BlockingIOError:
            return None
        self.log(data)
        return len(data)

    def close_output(self) -> None:
        """Close the output. A process that still writes gets SIGPIPE."""
        if self.output >= 0:
            os.close(self.output)
            self.output = -1

    def command_exited(self, status: os.waitid_result, now_s: float) -> None:
        """Record the result of the command, which has been reaped."""
        self._exit = _exit_status(status)
        if not self._is_stopping:
            self._timeout_at_s = now_s + LINGER_S

    def settle(self, now_s: float) -> bool:
        """Return whether a job whose command has exited is over. Stops daemons that it left."""
        if not self._is_stopping and self.output >= 0:
            return False
        adopted = self._tree.adopted()
        # This runs at each event, and sessions are far cheaper to read than environments.
        if not self._is_stopping and self.pid in map(session_of, adopted):
            return False
        remaining = self._own_among(adopted)
        if self._is_stopping:
            return not remaining or self._kills > _KILLS_MAX
        if remaining:
            self.stop("exit", now_s, GRACE_S)
        return not remaining

    def stop(self, cause: EndCause, now_s: float, grace_s: float) -> None:
        """Stop all processes. Once the command has exited, its result stands."""
        if self._exit is not None and not self._is_stopping:
            cause = "exit"
            self.note("the command has exited: stopping the processes that it left running")
        super().stop(cause, now_s, grace_s)

    def send_signal(self, number: int) -> None:
        """Signal each process group of the job; `timeout`, for example, creates its own."""
        self._kills += number == signal.SIGKILL
        command = [self.pid] if self._exit is None else []
        groups = set(command)
        for pid in self._tree.with_descendants([*command, *self._own_among(self._tree.adopted())]):
            with contextlib.suppress(OSError):
                groups.add(os.getpgid(pid))
                self.sessions.add(os.getsid(pid))
        for group in groups:
            with contextlib.suppress(OSError):  # it has ended, or has the rights of another user
                os.killpg(group, number)
                os.killpg(group, signal.SIGCONT)  # a stopped process handles no other signal

    def _own_among(self, adopted: list[int]) -> list[int]:
        return [
            pid
            for pid in adopted
            if session_of(pid) in self.sessions or attempt_of(pid) == self.result["id"]
        ]

    def finish_with_exit_status(self) -> None:
        """Read the last output of a job that is over, and fill in its result."""
        pieces_left = _PIPE_BYTES_MAX // READ_BYTES
        while self.output >= 0 and pieces_left and self.read():
            pieces_left -= 1
        self.close_output()
        if self._kills > _KILLS_MAX and (survivors := self._own_among(self._tree.adopted())):
            self.note(f"cannot kill the processes {', '.join(map(str, survivors))}")
        exit_code, reason = self._exit or (None, "")
        self.finish(exit_code, (self.cgroup.oom_reason() if self.cgroup else "") or reason)


def _exit_status(status: os.waitid_result) -> tuple[int, str]:
    """Return the exit code as a shell reports it, and a description of any fatal signal."""
    if status.si_code == os.CLD_EXITED:
        return status.si_status, ""
    description = signal.strsignal(status.si_status) or "unknown"
    return (
        _SIGNALLED + status.si_status,
        f"ended by signal {status.si_status}: {description.lower()}",
    )
