"""A real executor process, its supervisor and its jobs."""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.support.node import DECUBE
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.signals import restore_signals

if TYPE_CHECKING:
    from tests.support.jobs.fake_server import JobServer

_NUMBERS: Final = itertools.count(1)
_AS_ROOT: Final = ("--user", "root") if os.geteuid() == 0 else ()


class ExecutorProcess:
    """`decube executor start` for a server."""

    def __init__(self, directory: Path, address: str) -> None:
        self.directory = directory
        self.program = DECUBE
        self.output = directory.with_name(f"{directory.name}.output")
        self.address = address
        self.name = f"one-{next(_NUMBERS)}"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *options: str, environment: dict[str, str] | None = None) -> None:
        """Start a process. An earlier one must have ended."""
        user = () if {"--user", "--runtime"} & {*options} else _AS_ROOT
        own = ("--server", self.address, "--data-dir", str(self.directory), "--name", self.name)
        with self.output.open("ab") as output:
            self._process = subprocess.Popen(
                [self.program, "executor", "start", *own, *user, *options],
                env={**os.environ, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self.output.parent,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )

    @property
    def pid(self) -> int:
        """The process of the executor, not of its supervisor."""
        assert self._process is not None
        return self._process.pid

    def send(self, number: int) -> None:
        """Send a signal to the executor alone."""
        os.kill(self.pid, number)

    def wait(self) -> int:
        """Wait for the end and return the exit code."""
        assert self._process is not None
        return self._process.wait(WAIT_S_MAX)

    def stop(self) -> None:
        """Let it end its session, so that the server does not wait for it."""
        if self._process is not None and self._process.poll() is None:
            self.send(signal.SIGTERM)
            self.send(signal.SIGTERM)
            self.wait()

    def kill(self) -> None:
        """Kill the executor alone, as the system does when memory is short."""
        self.send(signal.SIGKILL)
        self.wait()

    def supervisor(self) -> int:
        """Return the process of the supervisor."""
        return next(
            pid for pid in self.processes() if b" import main; main()" in _read(pid, "cmdline")
        )

    def processes(self) -> list[int]:
        """Return the pids of the supervisor and all jobs, found by this data directory."""
        marks = str(self.directory).encode()
        pids = [int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit()]
        return [
            pid
            for pid in pids
            if pid not in (self.pid, os.getpid())
            and (marks in _read(pid, "environ") or marks in _read(pid, "cmdline"))
        ]

    def close(self) -> None:
        """End everything that was started."""
        if self._process is None:
            return
        self._process.kill()
        self._process.wait()
        wait_until(self._kill_others, "all processes of the executor have ended")

    def _kill_others(self) -> bool:
        """Kill the supervisor and all jobs, also one that the supervisor has just started."""
        found = self.processes()
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not found


def _read(pid: int, name: str) -> bytes:
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes()
    except OSError:
        return b""


def is_alive(pid: int) -> bool:
    """Return whether a process runs; a zombie does not."""
    stat = _read(pid, "stat")
    return bool(stat) and stat.rpartition(b")")[2].split()[0] != b"Z"


def pid_in(server: JobServer, run_id: str, line: int = 0) -> int:
    """Return the pid that a job printed on a line of its log."""
    run = server.runs[run_id]
    wait_until(lambda: run.log.count(b"\n") > line, "the job printed its pid")
    return int(run.log.split(b"\n")[line])
