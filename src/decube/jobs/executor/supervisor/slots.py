"""The files in which the supervisor keeps each attempt, so that a restart loses nothing.

    attempts/N.result    the attempt's result; its cause is `vanished` until it ends
    attempts/N.log       its masked log, spooled until the server has it

A *slot* is the pair of files with one number N. Slots are reused, because some file systems take
milliseconds to delete a file, but microseconds to rewrite one. Nothing is fsynced: after a power
loss, an attempt has vanished along with its process.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import TYPE_CHECKING, Final, cast

from decube.jobs.executor.supervisor.spool import format_note
from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import AttemptResult

_VANISHED: Final = "the log ends here, because the executor's machine or supervisor restarted"
_END_MISSING: Final = "the end of the log is missing, because the executor's disk was full"


class AttemptSlot:
    """A reusable result file and log file, for one attempt at a time."""

    def __init__(self, directory: Path, number: int) -> None:
        self.log = directory / f"{number}.log"
        self.attempt = ""
        self._result = directory / f"{number}.result"

    def write(self, result: AttemptResult) -> None:
        """Write the attempt's result file. Raises `OSError`."""
        try:
            self._write_result_file(json.dumps(result))
        except OSError:
            if "log_tail" not in result:
                raise
            # Without the end of the log, it fits into the space that the file has already.
            self._write_result_file(json.dumps({**result, "log_tail": _as_tail(_END_MISSING)}))
        self.attempt = result["id"]

    def read(self) -> AttemptResult | None:
        """Read the attempt's result file, or return None if the slot is free."""
        try:
            # The file is not truncated, so later lines are remnants of longer results.
            line = self._result.read_bytes().partition(b"\n")[0]
            result = cast("AttemptResult", json.loads(line)) if line else None
        except FileNotFoundError, ValueError:
            result = None
        self.attempt = result["id"] if result else ""
        return result

    def load(self) -> AttemptResult | None:
        """Read what an earlier supervisor left, and record the end of a job that it still ran."""
        result = self.read()
        if result is None:
            self.release()
        elif not result["finished_at"]:
            result |= {"finished_at": timestamp(), "log_tail": _as_tail(_VANISHED)}
            with contextlib.suppress(OSError):
                result["log_bytes"] = self.log.stat().st_size
            with contextlib.suppress(OSError):
                self.write(result)
        return result

    def release(self) -> None:
        """Empty the result file and the log file, so that another job can reuse them."""
        self.attempt = ""
        with contextlib.suppress(OSError):
            os.truncate(self.log, 0)
        with contextlib.suppress(OSError):
            self._write_result_file("")

    def _write_result_file(self, line: str) -> None:
        file = os.open(self._result, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            data = f"{line}\n".encode()
            while data:
                data = data[os.write(file, data) :]
        finally:
            os.close(file)

    def delete(self) -> None:
        """Delete the slot's files, when the supervisor exits."""
        for file in (self.log, self._result):
            file.unlink(missing_ok=True)


class AttemptSlots:
    """The pool of reusable result files and log files for jobs."""

    def __init__(self, data_directory: Path) -> None:
        """Create the directory, and find existing slots. Raises `OSError`."""
        self._directory = data_directory / "attempts"
        self._directory.mkdir(mode=0o700, exist_ok=True)
        numbers = {int(path.stem) for path in self._directory.iterdir() if path.stem.isdigit()}
        self.all = [
            AttemptSlot(self._directory, number) for number in range(max(numbers, default=-1) + 1)
        ]

    def take(self) -> AttemptSlot:
        """Return an unused slot, adding one if necessary."""
        for slot in self.all:
            if not slot.attempt:
                return slot
        self.all.append(AttemptSlot(self._directory, len(self.all)))
        return self.all[-1]

    def close(self) -> None:
        """Delete the files that no attempt uses."""
        for slot in self.all:
            if not slot.attempt:
                slot.delete()


def _as_tail(message: str) -> str:
    return "\n" + format_note(message).decode("latin-1")
