"""Starts the processes of simulated containers, and notices their end.

One thread starts all processes. It first enters or creates the process namespace that the next one
gets, which a thread can do for its children only. Linux ends the processes with this thread.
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
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar

from decube.containers.simulated import launcher
from decube.containers.simulated.namespaces import SYSTEM, check
from decube.kit.memory_files import memory_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

_P = ParamSpec("_P")
_T = TypeVar("_T")
_NEW_PROCESSES: Final = 0x20000000
_REASON_MAX: Final = 4096
_ABOVE_TARGETS: Final = 10
"""Files are copied to numbers from here, so that none is overwritten before it is passed on."""


class CannotStart(Exception):
    """A command cannot run. The text is the reason."""


class Process:
    """A process of a container. `code` is 128 + the number of a signal that ended it."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.code = 0
        self.ended = asyncio.Event()
        self._descriptor = os.pidfd_open(pid)
        asyncio.get_running_loop().add_reader(self._descriptor, self._end)

    def _end(self) -> None:
        asyncio.get_running_loop().remove_reader(self._descriptor)
        found = os.waitid(os.P_PIDFD, self._descriptor, os.WEXITED)
        os.close(self._descriptor)
        if found is not None:
            is_exit = found.si_code == os.CLD_EXITED
            self.code = found.si_status if is_exit else 128 + found.si_status
        self.ended.set()

    def send(self, number: int) -> None:
        """Send a signal, unless it has ended."""
        if not self.ended.is_set():
            signal.pidfd_send_signal(self._descriptor, number)


class Spawner:
    """Starts processes, one after the other."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "runtime-spawner")

    async def start(
        self, settings: Mapping[str, Any], streams: Sequence[int], *, processes: str
    ) -> Process:
        """Start a process with three files as its streams. Raises `CannotStart`.

        `processes` is the file of the process namespace that it enters, "" for a new one.
        """
        loop = asyncio.get_running_loop()
        reader, writer = os.pipe()
        try:
            pid = await loop.run_in_executor(
                self._thread, _spawn, marshal.dumps(dict(settings)), (*streams, writer), processes
            )
        finally:
            os.close(writer)
        process = Process(pid)
        with os.fdopen(reader, "rb", 0) as errors:
            ready = asyncio.Event()
            loop.add_reader(reader, ready.set)
            await ready.wait()
            loop.remove_reader(reader)
            reason = errors.read(_REASON_MAX).decode(errors="replace")
        if reason:
            await process.ended.wait()
            raise CannotStart(reason)
        return process

    async def call(self, work: Callable[_P, _T], *arguments: _P.args, **_: _P.kwargs) -> _T:
        """Run a function that changes the namespaces of its thread, and restores them."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)

    def close(self) -> None:
        """End all processes."""
        self._thread.shutdown()


def _spawn(settings: bytes, files: Sequence[int], processes: str) -> int:
    """Start the launcher, and return its process id."""
    place = processes or "/proc/self/ns/pid"
    with Path(place).open("rb") as namespace:
        check(SYSTEM.setns(namespace.fileno(), _NEW_PROCESSES))
    if not processes:
        check(SYSTEM.unshare(_NEW_PROCESSES))
    copies: list[int] = []
    memory = memory_file("settings")
    try:
        os.write(memory, settings)
        os.lseek(memory, 0, os.SEEK_SET)
        copies += [
            fcntl.fcntl(one, fcntl.F_DUPFD_CLOEXEC, _ABOVE_TARGETS) for one in (*files, memory)
        ]
        targets = (0, 1, 2, launcher.ERRORS, launcher.SETTINGS)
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
            setsid=True,
            setsigdef=signal.valid_signals(),
        )
    finally:
        for one in (*copies, memory):
            os.close(one)


# MERGED The input and output of one process: pipes, or a terminal.

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Sink = Callable[[str, bytes], Awaitable[None]]
    """Gets the name of a stream, `stdout` or `stderr`, and data."""

_BYTES: Final = 1 << 16


class Streams:
    """Files for a new process in `files`, and this side of them."""

    def __init__(self, *, has_terminal: bool, has_input: bool) -> None:
        self._outputs: dict[str, int]
        self._input: int | None
        if has_terminal:
            own, other = os.openpty()
            self.files = (other, os.dup(other), os.dup(other))
            self._outputs, self._input = {"stdout": own}, os.dup(own)
        else:
            output, errors = os.pipe(), os.pipe()
            given, self._input = (
                os.pipe() if has_input else (os.open(os.devnull, os.O_RDONLY), None)
            )
            self.files = (given, output[1], errors[1])
            self._outputs = {"stdout": output[0], "stderr": errors[0]}
        for one in (*self._outputs.values(), self._input):
            if one is not None:
                os.set_blocking(one, False)

    def release(self) -> None:
        """Close the files of the process, after it has started or failed to."""
        for one in self.files:
            os.close(one)

    def close(self) -> None:
        """Close this side of streams that are not copied."""
        self.end_input()
        for one in self._outputs.values():
            os.close(one)

    async def copy(self, sink: Sink) -> None:
        """Pass all output on until its end."""
        async with asyncio.TaskGroup() as tasks:
            for name, descriptor in self._outputs.items():
                tasks.create_task(_copy(name, descriptor, sink), name=f"runtime-{name}")

    async def write(self, data: bytes) -> None:
        """Send input. What the process does not read any more is lost."""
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
                self.end_input()

    def end_input(self) -> None:
        """Let the process see the end of its input."""
        if self._input is not None:
            os.close(self._input)
            self._input = None

    def resize(self, width: int, height: int) -> None:
        """Change the size of the terminal."""
        if self._input is not None:
            with suppress(OSError):
                size = struct.pack("HHHH", height, width, 0, 0)
                fcntl.ioctl(self._input, termios.TIOCSWINSZ, size)


async def _copy(name: str, descriptor: int, sink: Sink) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, ready.set)
    try:
        while True:
            await ready.wait()
            ready.clear()
            try:
                data = os.read(descriptor, _BYTES)
            except BlockingIOError:
                continue
            except OSError:  # the last process of a terminal has ended
                data = b""
            if not data:
                return
            await sink(name, data)
            ready.set()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
