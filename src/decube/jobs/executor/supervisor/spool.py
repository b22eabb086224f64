"""Spools the log of a job to a file, from which the executor uploads it.

While the disk is full, the newest output waits in memory. Older output is dropped, and a note takes
its place when the log continues. What still waits when the job ends travels with its result.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

WAITING_BYTES_MAX: Final = 64 << 10
_BUDGET_USED: Final = "the executor holds too many logs that the server has not stored"


def format_note(message: str) -> bytes:
    """Return the line for a message from DeCube in a job's log."""
    return f"[decube: {message}]\n".encode()


class DiskBudget:
    """The disk space that remains for the log files of all jobs of an executor."""

    def __init__(self, size_bytes: int) -> None:
        self.left = size_bytes


class LogSpool:
    """A job's size-limited log file. When it is full, its last line reports the truncation.

    `size` is that of the file.
    """

    def __init__(self, path: Path, bytes_max: int, budget: DiskBudget) -> None:
        """Open the empty log file. Raises `OSError`."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._file = os.open(path, flags, 0o600)
        self._last_line = b"\n" + format_note(f"the log ends at its limit of {bytes_max} bytes")
        self._bytes_max = bytes_max
        self._budget = budget
        self._waiting = b""
        self._dropped_bytes = 0
        self._problem = ""
        self._is_line_open = False
        self.size = 0
        self.is_full = False

    def write(self, data: bytes) -> None:
        """Append as much of the data as the size limit allows."""
        if self.is_full or not data:
            return
        room = self._bytes_max - len(self._last_line) - self.size - len(self._unwritten())
        if len(data) > room:
            data, self.is_full = data[: max(0, room)] + self._last_line, True
        self._is_line_open = not data.endswith(b"\n")
        self._waiting += data
        self.flush()
        if (excess := len(self._waiting) - WAITING_BYTES_MAX) > 0:
            self._dropped_bytes += excess
            self._waiting = self._waiting[excess:]

    def note(self, message: str) -> None:
        """Append a message from DeCube, on a line of its own."""
        self.write(b"\n" * self._is_line_open + format_note(message))

    def flush(self) -> None:
        """Write the waiting output, if there is space for it."""
        if not (data := self._unwritten()):
            return
        if len(data) > self._budget.left:
            self._problem = _BUDGET_USED
            return
        written = 0
        try:
            while written < len(data):
                written += os.write(self._file, data[written:])
        except OSError as error:
            self._problem = f"the executor could not write them: {str(error.strerror).lower()}"
        if written:
            self._waiting, self._dropped_bytes = data[written:], 0
            self.size += written
            self._budget.left -= written

    def _unwritten(self) -> bytes:
        if not self._dropped_bytes:
            return self._waiting
        gap = format_note(f"{self._dropped_bytes} bytes are missing here, because {self._problem}")
        return b"\n" + gap + self._waiting

    def close(self) -> bytes:
        """Close the file, and return the end of the log that could not be written to it."""
        self.flush()
        os.close(self._file)
        return self._unwritten()
