"""Starts the etcd process, or adopts one that an earlier manager left running.

etcd runs in its own session and logs to a file, so it survives the manager. `etcd.pid` identifies
it by pid and kernel start time, because pids are reused. Adopting it avoids both a restart and a
second etcd on the same data.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

import msgspec

from decube.etcd_clusters.process.binary import EtcdBinary, environment
from decube.kit.errors import Invalid, system_reason
from decube.kit.process.boot import read_boot_id
from decube.kit.process.pidfd import open_pidfd, send_signal

if TYPE_CHECKING:
    from collections.abc import Sequence

PID_FILE: Final = "etcd.pid"
LOG_FILE: Final = "etcd.log"
_STARTING_FILE: Final = "etcd.starting"
"""The record without a pid. It remains if the manager is killed while it starts etcd."""

# etcd hands over its leadership and closes its files.
STOP_S_MAX: Final = 10.0
_START_TIME_FIELD: Final = 19


class _PidFile(msgspec.Struct, frozen=True):
    """The content of `etcd.pid`."""

    pid: int
    started: str
    binary: str
    version: str
    arguments: tuple[str, ...]
    # The hash of the trusted CAs, which etcd reads only at its start. "" if unknown.
    trusted: str = ""


class EtcdProcess:
    """A running etcd. `code` is its exit code, known only if this manager started it."""

    def __init__(self, record: _PidFile, child: subprocess.Popen[bytes] | None) -> None:
        self.pid = record.pid
        self.version = record.version
        self.binary = record.binary
        self.arguments = record.arguments
        self.trusted = record.trusted
        self.adopted = child is None
        self.code: int | None = None
        self._child = child
        self._exited = asyncio.Event()
        self._pidfd = open_pidfd(record.pid)
        asyncio.get_running_loop().add_reader(self._pidfd, self._on_process_exit)

    @classmethod
    def start(
        cls, binary: EtcdBinary, arguments: Sequence[str], directory: Path, trusted: str = ""
    ) -> Self:
        """Start etcd with its log and pid file in `directory`. Raises `Invalid`."""
        record = _PidFile(0, "", str(binary.path), str(binary.version), tuple(arguments), trusted)
        (directory / _STARTING_FILE).write_bytes(msgspec.json.encode(record))
        descriptor = os.open(
            directory / LOG_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600
        )
        try:
            child = subprocess.Popen(  # noqa: S603 - the configured program
                [binary.path, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=descriptor,
                stderr=descriptor,
                start_new_session=True,
                env=environment(),
            )
        except OSError as error:
            raise Invalid(f"cannot run {binary.path}: {system_reason(error)}") from error
        finally:
            os.close(descriptor)
        return cls(_write_pid_file(directory, record, child.pid), child)

    @classmethod
    def adopt(cls, directory: Path) -> Self | None:
        """Return the etcd that an earlier manager left running, None if there is none."""
        with suppress(OSError, msgspec.DecodeError):
            _complete_interrupted_start(directory)
        try:
            record = msgspec.json.decode((directory / PID_FILE).read_bytes(), type=_PidFile)
            if record.started and _process_start_time(record.pid) == record.started:
                # A manager that was killed while it copied the data has left it stopped.
                os.kill(record.pid, signal.SIGCONT)
                return cls(record, None)
        except OSError, msgspec.DecodeError:
            pass
        return None

    async def wait(self) -> None:
        """Wait until the process has exited. Several tasks can wait."""
        await self._exited.wait()

    def _on_process_exit(self) -> None:
        asyncio.get_running_loop().remove_reader(self._pidfd)
        if self._child is not None:
            self.code = self._child.wait()
        os.close(self._pidfd)
        self._pidfd = -1
        self._exited.set()

    async def stop(self, *, within_s: float = STOP_S_MAX) -> None:
        """Send SIGTERM, and SIGKILL after `within_s`. etcd's data survives both."""
        self._send_signal(signal.SIGTERM)
        try:
            async with asyncio.timeout(within_s):
                await self.wait()
        except TimeoutError:
            self._send_signal(signal.SIGKILL)
            await self.wait()

    def _send_signal(self, signal_number: signal.Signals) -> None:
        if self._pidfd >= 0:
            try:
                send_signal(self._pidfd, signal_number)
            except ProcessLookupError:
                return

    @property
    def exit_description(self) -> str:
        """A description of how the process exited, for logs and status."""
        if self.code is None:
            return "it ended"
        if self.code < 0:
            return f"it was ended by {signal.Signals(-self.code).name}"
        return f"it exited with {self.code}"


def _write_pid_file(directory: Path, record: _PidFile, pid: int) -> _PidFile:
    started = _process_start_time(pid, allow_zombie=True)
    record = msgspec.structs.replace(record, pid=pid, started=started)
    partial = directory / f"{PID_FILE}.partial"
    partial.write_bytes(msgspec.json.encode(record))
    partial.replace(directory / PID_FILE)
    (directory / _STARTING_FILE).unlink()
    return record


def _complete_interrupted_start(directory: Path) -> None:
    """Write the missing pid file of an etcd, which is the session leader that writes the log."""
    record = msgspec.json.decode((directory / _STARTING_FILE).read_bytes(), type=_PidFile)
    log = str((directory / LOG_FILE).resolve())
    for pid in (int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()):
        with suppress(OSError):
            if os.getsid(pid) == pid and str(Path(f"/proc/{pid}/fd/1").readlink()) == log:
                _write_pid_file(directory, record, pid)
                return


def _process_start_time(pid: int, *, allow_zombie: bool = False) -> str:
    """Return the boot id and a process's start time in ticks, which identify it uniquely.

    Raises `OSError` if there is no such process. A zombie counts only with `allow_zombie`.
    """
    with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:  # noqa: PTH123
        # The name, in parentheses, can contain blanks.
        fields = file.read().rpartition(")")[2].split()
    if fields[0] in "ZX" and not allow_zombie:
        raise ProcessLookupError(pid)
    return f"{read_boot_id()}/{fields[_START_TIME_FIELD]}"
