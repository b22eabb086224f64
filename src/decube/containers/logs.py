r"""Reads the log of a container while the runtime writes it.

Each line of the file is a time, a stream, a tag and the text:

    2026-01-02T03:04:05.123456789Z stdout F hello     -> b"hello\n"
    2026-01-02T03:04:05.123456789Z stderr P hel       -> b"hel", because the line continues
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import struct
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

READ_BYTES: Final = 1 << 18
_FREE_BYTES: Final = 1 << 24
_SYSTEM: Final = ctypes.CDLL(None)
_KEEP_SIZE_PUNCH_HOLE: Final = 1 | 2


class LogFile:
    """The log of one container, which the runtime creates when the container starts.

    With `is_freed`, what was read is deleted from the disk, where the file system can do that. The
    size of the file does not change, so the runtime writes on.
    """

    def __init__(self, path: Path, *, is_freed: bool = False) -> None:
        self._path = path
        self._is_freed = is_freed
        self._file: int | None = None
        self._partial = b""
        self._read_to = self._freed_to = 0

    def read(self) -> bytes:
        """Return the next output of the container, b"" if there is none now. Raises `OSError`."""
        while True:
            data = self._read()
            *lines, self._partial = (self._partial + data).split(b"\n")
            output = b"".join(map(_text_of, lines))
            if output or not data:
                return output

    def _read(self) -> bytes:
        if self._file is None:
            try:
                flags = os.O_RDWR if self._is_freed else os.O_RDONLY
                self._file = os.open(self._path, flags | os.O_CLOEXEC)
            except FileNotFoundError:
                return b""
        data = os.read(self._file, READ_BYTES)
        self._read_to += len(data)
        if self._is_freed and self._read_to >= self._freed_to + _FREE_BYTES:
            start, size = map(ctypes.c_longlong, (self._freed_to, self._read_to - self._freed_to))
            _SYSTEM.fallocate(self._file, _KEEP_SIZE_PUNCH_HOLE, start, size)
            self._freed_to = self._read_to
        return data

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)
            self._file = None


def _text_of(line: bytes) -> bytes:
    """Return the text of a line in the file."""
    _, _, tag, text = line.split(b" ", 3)
    return text if tag.startswith(b"P") else text + b"\n"


# MERGED Reports when the logs of containers change, by inotify, so that readers need not poll.

_SYSTEM: Final = ctypes.CDLL(None, use_errno=True)
_MODIFY: Final = 0x2
_CLOSE_WRITE: Final = 0x8
_CREATE: Final = 0x100
_HEAD: Final = struct.Struct("iIII")
_READ_BYTES: Final = 1 << 16


class LogWatch:
    """The changes in one directory. `is_closed`: the runtime has closed a log."""

    def __init__(self, watch: int) -> None:
        self.watch = watch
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

    def add(self, kinds: int) -> None:
        """Wake the reader."""
        self.is_closed = self.is_closed or bool(kinds & _CLOSE_WRITE)
        self._changed.set()


class LogWatcher:
    """Watches directories in the running loop."""

    def __init__(self) -> None:
        """Start. Raises `OSError`."""
        self._file = _checked(_SYSTEM.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
        self._watched: dict[int, LogWatch] = {}
        asyncio.get_running_loop().add_reader(self._file, self._take)

    def watch(self, directory: Path) -> LogWatch:
        """Watch a directory until `forget`. Raises `OSError`."""
        kinds = _MODIFY | _CLOSE_WRITE | _CREATE
        watch = _checked(_SYSTEM.inotify_add_watch(self._file, os.fsencode(directory), kinds))
        changes = self._watched[watch] = LogWatch(watch)
        return changes

    def forget(self, changes: LogWatch) -> None:
        """End a watch."""
        self._watched.pop(changes.watch, None)
        _SYSTEM.inotify_rm_watch(self._file, changes.watch)

    def _take(self) -> None:
        data = b""
        with suppress(BlockingIOError):
            data = os.read(self._file, _READ_BYTES)
        start = 0
        while start < len(data):
            watch, kinds, _, size = _HEAD.unpack_from(data, start)
            start += _HEAD.size + size
            if (changes := self._watched.get(watch)) is not None:
                changes.add(kinds)

    def close(self) -> None:
        """End all watches."""
        asyncio.get_running_loop().remove_reader(self._file)
        os.close(self._file)


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
