"""Finds out whether a container has written to a directory."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

_ENTRIES_MAX: Final = 200_000


class Scan(NamedTuple):
    """Whether a directory has a written file, and how many entries it took to find out."""

    is_written: bool
    entries: int


def scan(directory: Path, since_ns: int) -> Scan:
    """Look for a file that has changed after a time. It blocks, and follows no link."""
    pending, count = [str(directory)], 0
    while pending and count < _ENTRIES_MAX:
        with suppress(OSError), os.scandir(pending.pop()) as entries:
            for entry in entries:
                count += 1
                with suppress(OSError):  # Files can vanish meanwhile.
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path)
                    elif entry.is_file(follow_symlinks=False):
                        status = entry.stat(follow_symlinks=False)
                        # The runtime itself creates empty files, as mount points.
                        if status.st_size and status.st_ctime_ns > since_ns:
                            return Scan(is_written=True, entries=count)
    return Scan(is_written=False, entries=count)
