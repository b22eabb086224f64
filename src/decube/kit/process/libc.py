"""The C library, for system calls that Python lacks."""

from __future__ import annotations

import ctypes
import os
from typing import Final

LIBC: Final = ctypes.CDLL(None, use_errno=True)
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2


def check_libc_result(result: int, path: os.PathLike[str] | None = None) -> int:
    """Return the result of a call. Raises `OSError`, which names `path`, if the call failed."""
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), None if path is None else os.fspath(path))
    return result


def exchange_paths(first: os.PathLike[str], second: os.PathLike[str]) -> None:
    """Swap two files or directories of one file system in a single step. Raises `OSError`."""
    paths = (_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second))
    check_libc_result(LIBC.renameat2(*paths, _RENAME_EXCHANGE), first)
