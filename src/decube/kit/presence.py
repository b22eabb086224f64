"""Whether a file is there, for code that decides about data.

The methods of `Path` answer False also for a failing disk or a missing permission. A caller would
then create anew, or give up, what it only cannot see. These functions raise `OSError` instead.
"""

import errno
import stat
from typing import Final
lazy from pathlib import Path

_ABSENT: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def path_exists(path: Path) -> bool:
    """Return whether a path leads to anything."""
    return _mode_of(path) is not None


def directory_exists(path: Path) -> bool:
    """Return whether a path leads to a directory."""
    return stat.S_ISDIR(_mode_of(path) or 0)


def file_exists(path: Path) -> bool:
    """Return whether a path leads to a regular file."""
    return stat.S_ISREG(_mode_of(path) or 0)


def _mode_of(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in _ABSENT:
            return None
        raise
