"""Spawns the processes of simulated containers, and connects their standard streams.

One thread spawns all processes. It first enters or creates the PID namespace for the next one,
which affects only its children. Linux kills the processes when this thread exits.
"""

from __future__ import annotations

import asyncio
import fcntl
import marshal
import os
import signal
import struct
import sys
import termios
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cri.simulated import launcher
from decube.kit.files import create_memfd
from decube.kit.process.libc import LIBC, check_libc_result
from decube.kit.process.pidfd import open_pidfd, send_signal
from decube.kit.tasks import wait_until_readable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    Sink = Callable[[str, bytes], Awaitable[None]]
    """Gets the name of a stream, `stdout` or `stderr`, and data."""

_CLONE_NEWPID: Final = 0x20000000
_REASON_MAX: Final = 4096
_SPARE_FD_MIN: Final = 10
"""Descriptors are first duplicated to this number or above, so that `dup2` overwrites none."""
_READ_BYTES: Final = 1 << 16


class SpawnError(Exception):
    """A command failed to start; the message says why."""


class Process:
    """A process of a container. If a signal killed it, `code` is 128 + the signal number."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.code = 0
        self.exited = asyncio.Event()
        self._descriptor = open_pidfd(pid)
        asyncio.get_running_loop().add_reader(self._descriptor, self._reap_process)

    def _reap_process(self) -> None:
        asyncio.get_running_loop().remove_reader(self._descriptor)
        result = os.waitid(os.P_PID, self.pid, os.WEXITED)
        os.close(self._descriptor)
        if result is not None:
            is_exit = result.si_code == os.CLD_EXITED
            self.code = result.si_status if is_exit else 128 + result.si_status
        self.exited.set()

    def send(self, signal_number: int) -> None:
        """Send a signal, unless the process has exited."""
        if not self.exited.is_set():
            send_signal(self._descriptor, signal_number)


class Spawner:
    """Spawns processes from a single thread."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "runtime-spawner")

    async def start(
        self, launch_spec: Mapping[str, Any], streams: StandardStreams, *, pid_namespace: str
    ) -> Process:
        """Start a process. Raises `SpawnError`, and then closes `streams`.

        `pid_namespace` is the path of the namespace to enter, "" for a new one.
        """
        try:
            return await self._spawn(launch_spec, streams.files, pid_namespace)
        except BaseException:
            streams.close()
            raise
        finally:
            streams.release()

    async def _spawn(
        self, launch_spec: Mapping[str, Any], streams: Sequence[int], pid_namespace: str
    ) -> Process:
        loop = asyncio.get_running_loop()
        reader, writer = os.pipe()
        try:
            pid = await loop.run_in_executor(
                self._thread,
                _spawn_launcher,
                marshal.dumps(dict(launch_spec)),
                (*streams, writer),
                pid_namespace,
            )
        finally:
            os.close(writer)
        process = Process(pid)
        with os.fdopen(reader, "rb", 0) as errors:
            await wait_until_readable(reader)
            reason = errors.read(_REASON_MAX).decode(errors="replace")
        if reason:
            await process.exited.wait()
            raise SpawnError(reason)
        return process

    async def call[**P, T](self, function: Callable[P, T], *arguments: P.args, **_: P.kwargs) -> T:
        """Run a function in the spawner thread. It may switch namespaces, but must switch back."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)

    def close(self) -> None:
        """Stop the thread, which kills all processes."""
        self._thread.shutdown()


def _spawn_launcher(launch_spec: bytes, files: Sequence[int], pid_namespace: str) -> int:
    """Start the launcher, and return its process id."""
    path = pid_namespace or "/proc/self/ns/pid"
    with Path(path).open("rb") as namespace:
        check_libc_result(LIBC.setns(namespace.fileno(), _CLONE_NEWPID))
    if not pid_namespace:
        check_libc_result(LIBC.unshare(_CLONE_NEWPID))
    copies: list[int] = []
    spec_file = create_memfd("settings")
    try:
        os.write(spec_file, launch_spec)
        os.lseek(spec_file, 0, os.SEEK_SET)
        copies += [
            fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, _SPARE_FD_MIN)
            for descriptor in (*files, spec_file)
        ]
        targets = (0, 1, 2, launcher.ERROR_FD, launcher.SPEC_FD)
        actions = [
            (os.POSIX_SPAWN_DUP2, source, target)
            for source, target in zip(copies, targets, strict=True)
        ]
        command = [sys.executable, "-I", "-S", launcher.__file__]
        return os.posix_spawn(
            sys.executable,
            command,
            {},
            file_actions=actions,
            setsigdef=signal.valid_signals(),
        )
    finally:
        for descriptor in (*copies, spec_file):
            os.close(descriptor)


class StandardStreams:
    """The pipes or the pty of a process. `files` are the child's stdin, stdout and stderr."""

    def __init__(self, *, has_tty: bool, has_stdin: bool) -> None:
        self._outputs: dict[str, int]
        self._input: int | None
        if has_tty:
            master, slave = os.openpty()
            self.files = (slave, os.dup(slave), os.dup(slave))
            self._outputs, self._input = {"stdout": master}, os.dup(master)
        else:
            output, errors = os.pipe(), os.pipe()
            stdin, self._input = (
                os.pipe() if has_stdin else (os.open(os.devnull, os.O_RDONLY), None)
            )
            self.files = (stdin, output[1], errors[1])
            self._outputs = {"stdout": output[0], "stderr": errors[0]}
        for descriptor in (*self._outputs.values(), self._input):
            if descriptor is not None:
                os.set_blocking(descriptor, False)

    def release(self) -> None:
        """Close this process's copies of the child's stdio, after the child was spawned."""
        for descriptor in self.files:
            os.close(descriptor)

    def close(self) -> None:
        """Close the parent's descriptors, if `copy` will not be called."""
        self.close_stdin()
        for descriptor in self._outputs.values():
            os.close(descriptor)

    async def copy(self, sink: Sink) -> None:
        """Pass the process's stdout and stderr to the callback `sink` until EOF."""
        async with asyncio.TaskGroup() as tasks:
            for name, descriptor in self._outputs.items():
                tasks.create_task(_copy_output(name, descriptor, sink), name=f"runtime-{name}")

    async def write(self, data: bytes) -> None:
        """Write to stdin. Data is dropped once the process has closed it."""
        loop = asyncio.get_running_loop()
        while data and self._input is not None:
            try:
                data = data[os.write(self._input, data) :]
            except BlockingIOError:
                ready, descriptor = asyncio.Event(), self._input
                loop.add_writer(descriptor, ready.set)
                try:
                    await ready.wait()
                finally:
                    loop.remove_writer(descriptor)
            except OSError:
                self.close_stdin()

    def close_stdin(self) -> None:
        """Close stdin, so that the process reads EOF."""
        if self._input is not None:
            os.close(self._input)
            self._input = None

    def resize(self, width: int, height: int) -> None:
        """Change the size of the terminal."""
        if self._input is not None:
            with suppress(OSError):
                size = struct.pack("HHHH", height, width, 0, 0)
                fcntl.ioctl(self._input, termios.TIOCSWINSZ, size)


async def _copy_output(name: str, descriptor: int, sink: Sink) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, ready.set)
    try:
        while True:
            await ready.wait()
            ready.clear()
            try:
                data = os.read(descriptor, _READ_BYTES)
            except BlockingIOError:
                continue
            except OSError:  # the last process of a terminal has exited
                data = b""
            if not data:
                return
            await sink(name, data)
            ready.set()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
