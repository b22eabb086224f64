r"""Reads container logs in the CRI format while they grow, and watches them with inotify.

Each line has a timestamp, a stream, a tag (full or partial) and the text:

    2026-01-02T03:04:05.123456789Z stdout F hello     -> b"hello\n"
    2026-01-02T03:04:05.123456789Z stderr P hel       -> b"hel", because the line continues
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import struct
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.kit.process.libc import LIBC, check_libc_result
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from pathlib import Path

READ_BYTES: Final = 1 << 18
_HOLE_BYTES_MIN: Final = 1 << 24
_KEEP_SIZE_PUNCH_HOLE: Final = 1 | 2
_PIPE_FLAGS: Final = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
_PIPE_BYTES: Final = 1 << 20
"""containerd drops the output that it has not written a few seconds after the container's exit."""
_DRAIN_S_MAX: Final = 2.0
_DRAINED_BYTES: Final = 1 << 16
"""The shortest such time, and the output that fits into containerd's own pipe and so is safe."""
_IN_MODIFY: Final = 0x2
_IN_CLOSE_WRITE: Final = 0x8
_IN_CREATE: Final = 0x100
_EVENT_HEADER: Final = struct.Struct("iIII")
_EVENT_BUFFER_BYTES: Final = 1 << 16


class LogFile:
    """The log file of one container, which the runtime creates when the container starts.

    With `punches_holes`, the disk space of the part that was read is freed, if the filesystem
    supports that. The file size does not change, so the runtime keeps appending.
    """

    def __init__(self, path: Path, *, punches_holes: bool = False) -> None:
        self._path = path
        self._punches_holes = punches_holes
        self._file: int | None = None
        self._partial = b""
        self._read_to = self._freed_to = 0

    def read(self) -> bytes:
        """Return the next output of the container, b"" if there is none now. Raises `OSError`."""
        while True:
            data = self._read_from_file()
            output, self._partial = _parse_lines(self._partial + data)
            if output or not data:
                return output

    def _read_from_file(self) -> bytes:
        if self._file is None:
            try:
                flags = os.O_RDWR if self._punches_holes else os.O_RDONLY
                self._file = os.open(self._path, flags | os.O_CLOEXEC)
            except FileNotFoundError:
                return b""
        data = os.read(self._file, READ_BYTES)
        self._read_to += len(data)
        if self._punches_holes and self._read_to >= self._freed_to + _HOLE_BYTES_MIN:
            start, size = map(ctypes.c_longlong, (self._freed_to, self._read_to - self._freed_to))
            LIBC.fallocate(self._file, _KEEP_SIZE_PUNCH_HOLE, start, size)
            self._freed_to = self._read_to
        return data

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)
            self._file = None


class LogPipe:
    """A named pipe in the place of a log file, so that a full disk cannot drop output.

    It must lose its name once the runtime has opened it. A restarted runtime opens the log again,
    and would wait forever if the reader has been killed. Without the name, it creates a `LogFile`.
    """

    def __init__(self, path: Path) -> None:
        """Create and open the pipe. Raises `OSError`."""
        os.mkfifo(path, 0o600)
        self._pipe = os.open(path, _PIPE_FLAGS)
        with suppress(OSError):  # above the limit of this user
            fcntl.fcntl(self._pipe, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        self._partial = b""
        self._read_bytes = 0
        self._last_line = b""
        self.has_writer = True

    def read(self) -> bytes:
        """Return the next output of the container, b"" if there is none now."""
        output = b""
        with suppress(BlockingIOError):
            while self.has_writer and not output:
                data = os.read(self._pipe, READ_BYTES)
                self.has_writer = bool(data)
                data = self._partial + data
                output, self._partial = _parse_lines(data)
                if output:
                    self._read_bytes += len(output)
                    self._last_line = data.rsplit(b"\n", 2)[-2]
        return output

    def may_have_lost_end(self, exited_at_ns: int) -> bool:
        """Return whether the runtime was so far behind after the exit that it may have given up."""
        if self._read_bytes <= _DRAINED_BYTES or not exited_at_ns:
            return False
        written_at = datetime.fromisoformat(self._last_line.partition(b" ")[0].decode())
        return written_at.timestamp() - exited_at_ns / 1e9 >= _DRAIN_S_MAX

    async def wait(self, seconds_max: float) -> bool:
        """Wait for more output or for its end, and return whether that came in time."""
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._pipe, readable.set)
        try:
            await wait_at_most(readable.wait(), seconds_max)
        finally:
            loop.remove_reader(self._pipe)
        return readable.is_set()

    def close(self) -> None:
        """Close the pipe. The runtime discards further output."""
        os.close(self._pipe)


def unlink_log_pipe(path: Path) -> None:
    """Remove the name of a `LogPipe` if it has one, and wake a runtime that waits to open it."""
    if path.is_fifo():
        pipe = os.open(path, _PIPE_FLAGS)
        try:
            path.unlink()
        finally:
            os.close(pipe)


def _parse_lines(data: bytes) -> tuple[bytes, bytes]:
    """Return the container's output in the complete lines, and the incomplete last line."""
    *lines, partial = data.split(b"\n")
    return b"".join(map(parse_log_line, lines)), partial


def parse_log_line(line: bytes) -> bytes:
    """Return the container's output in one log line."""
    _, _, tag, text = line.split(b" ", 3)
    return text if tag.startswith(b"P") else text + b"\n"


class LogWatch:
    """An inotify watch of one directory. `is_closed` is set once the runtime closes a log."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.is_closed = False
        self._changed = asyncio.Event()

    async def wait(self, seconds_max: float) -> bool:
        """Wait for a change since the last call, and return whether there was one."""
        try:
            async with asyncio.timeout(seconds_max):
                await self._changed.wait()
        except TimeoutError:
            return False
        self._changed.clear()
        return True

    def add(self, mask: int) -> None:
        """Record an inotify event and wake the reader."""
        self.is_closed = self.is_closed or bool(mask & _IN_CLOSE_WRITE)
        self._changed.set()


class LogWatcher:
    """An inotify instance in the running event loop."""

    def __init__(self) -> None:
        """Create the inotify instance. Raises `OSError`."""
        self._file = check_libc_result(LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        self._watched: dict[int, LogWatch] = {}
        asyncio.get_running_loop().add_reader(self._file, self._read_inotify_events)

    def watch(self, directory: Path) -> LogWatch:
        """Watch a directory until `forget`. Raises `OSError`."""
        mask = _IN_MODIFY | _IN_CLOSE_WRITE | _IN_CREATE
        descriptor = check_libc_result(
            LIBC.inotify_add_watch(self._file, os.fsencode(directory), mask)
        )
        watch = self._watched[descriptor] = LogWatch(descriptor)
        return watch

    def forget(self, watch: LogWatch) -> None:
        """Remove the inotify watch of a log directory."""
        self._watched.pop(watch.descriptor, None)
        LIBC.inotify_rm_watch(self._file, watch.descriptor)

    def _read_inotify_events(self) -> None:
        data = b""
        with suppress(BlockingIOError):
            data = os.read(self._file, _EVENT_BUFFER_BYTES)
        offset = 0
        while offset < len(data):
            descriptor, mask, _, size = _EVENT_HEADER.unpack_from(data, offset)
            offset += _EVENT_HEADER.size + size
            if (watch := self._watched.get(descriptor)) is not None:
                watch.add(mask)

    def close(self) -> None:
        """Remove all watches."""
        asyncio.get_running_loop().remove_reader(self._file)
        os.close(self._file)
