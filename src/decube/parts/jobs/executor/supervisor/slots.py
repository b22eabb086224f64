"""The files in which the supervisor keeps each attempt, so that a restart loses nothing.

    attempts/N.result    the attempt's result; its cause is `vanished` until it ends
    attempts/N.log       its masked log, spooled until the server has it
    work/N/              the job's working directory, emptied when it ends

A *slot* is the set of files with one number N. Slots are reused, because some file systems take
milliseconds to delete a file, but microseconds to rewrite one. Nothing is fsynced: after a power
loss, an attempt has vanished along with its process.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    from pathlib import Path

    from decube.parts.jobs.executor.supervisor.protocol import AttemptResult


class AttemptSlot:
    """A reusable result file, log file and working directory, for one attempt at a time."""

    def __init__(self, directory: Path, number: int, owner: tuple[int, int] | None) -> None:
        """Open a slot, creating its working directory if necessary. Raises `OSError`."""
        self.log = directory / "attempts" / f"{number}.log"
        self.work = directory / "work" / str(number)
        self.is_clean = False
        self.attempt = ""
        self._result = directory / "attempts" / f"{number}.result"
        self._owner = owner
        self._ensure_working_directory()

    def _ensure_working_directory(self) -> None:
        with contextlib.suppress(FileExistsError):
            self.work.mkdir(mode=0o700)
        if self._owner is not None:
            os.chown(self.work, *self._owner, follow_symlinks=False)

    def write(self, result: AttemptResult) -> None:
        """Write the attempt's result file. Raises `OSError`."""
        self.attempt = result["id"]
        self._write_result_file(json.dumps(result))

    def read(self) -> AttemptResult | None:
        """Read the attempt's result file, or return None if the slot is free."""
        try:
            # The file is not truncated, so later lines are remnants of longer results.
            line = self._result.read_bytes().partition(b"\n")[0]
            result = cast("AttemptResult", json.loads(line)) if line else None
        except (FileNotFoundError, ValueError):
            result = None
        self.attempt = result["id"] if result else ""
        return result

    def release(self) -> None:
        """Empty the result file and the log file, so that another job can reuse them."""
        self.attempt = ""
        with contextlib.suppress(OSError):
            self._write_result_file("")
            os.truncate(self.log, 0)

    def check_work(self) -> bool:
        """Check whether the working directory is empty, and record that in `is_clean`."""
        try:
            self.is_clean = not os.listdir(self.work)  # noqa: PTH208 - hot path
        except FileNotFoundError:
            self._ensure_working_directory()
            self.is_clean = True
        except OSError:
            self.is_clean = False
        return self.is_clean

    def _write_result_file(self, line: str) -> None:
        file = os.open(self._result, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.write(file, f"{line}\n".encode())
        finally:
            os.close(file)

    def delete(self) -> None:
        """Delete the slot's files, when the supervisor exits."""
        for file in (self.log, self._result):
            file.unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            self.work.rmdir()


class AttemptSlots:
    """The pool of reusable result files, log files and working directories for jobs."""

    def __init__(self, directory: Path, owner: tuple[int, int] | None) -> None:
        """Create the directories, and find existing slots. Raises `OSError`."""
        (directory / "attempts").mkdir(mode=0o700, exist_ok=True)
        # Jobs of another user must reach their own directories.
        (directory / "work").mkdir(mode=0o711, exist_ok=True)
        self._directory = directory
        self._owner = owner
        names = [*(directory / "attempts").iterdir(), *(directory / "work").iterdir()]
        numbers = {int(path.stem) for path in names if path.stem.isdigit()}
        self.all = [
            AttemptSlot(directory, number, owner) for number in range(max(numbers, default=-1) + 1)
        ]

    def take(self) -> AttemptSlot:
        """Return an unused set of job files, creating one if necessary. Raises `OSError`."""
        for slot in self.all:
            if not slot.attempt and slot.is_clean:
                return slot
        slot = AttemptSlot(self._directory, len(self.all), self._owner)
        slot.check_work()
        self.all.append(slot)
        return slot

    def close(self) -> None:
        """Delete the result files, log files and working directories that no job uses."""
        for slot in self.all:
            if not slot.attempt:
                slot.delete()


class DiskBudget:
    """The disk space that remains for the log files of all jobs of an executor."""

    def __init__(self, size_bytes: int) -> None:
        self.left = size_bytes


class LogSpool:
    """A job's size-limited log file. When it is full, its last line reports the truncation."""

    def __init__(self, path: Path, bytes_max: int, budget: DiskBudget) -> None:
        """Open the empty log file. Raises `OSError`."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._file = os.open(path, flags, 0o600)
        self._note = f"\n[decube: the log ends at its limit of {bytes_max} bytes]\n".encode()
        self._bytes_max = max(bytes_max, len(self._note))
        self._budget = budget
        self.size = 0
        self.is_full = False

    def write(self, data: bytes) -> None:
        """Append as much of the data as the size limit and the disk budget allow."""
        if self.is_full or not data:
            return
        room = self._bytes_max - len(self._note) - self.size
        if self._budget.left < len(data):
            self._write_truncated_end(
                data, 0, b"\n[decube: the log ends here: the executor's disk space is used]\n"
            )
        elif len(data) > room:
            self._write_truncated_end(data, room, self._note)
        else:
            self._append_to_file(data)

    def _write_truncated_end(self, data: bytes, room: int, note: bytes) -> None:
        self._append_to_file(data[:room] + note)
        self.is_full = True

    def _append_to_file(self, data: bytes) -> None:
        try:
            written = os.write(self._file, data)
        except OSError:  # the disk is full: the job continues without a log
            written = 0
        self.is_full = written < len(data)
        self.size += written
        self._budget.left -= written

    def close(self) -> None:
        """Close the file."""
        os.close(self._file)
