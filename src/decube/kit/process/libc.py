"""The C library, for system calls that Python lacks."""

from __future__ import annotations

import ctypes
import os
from typing import Final

LIBC: Final = ctypes.CDLL(None, use_errno=True)


def check_libc_result(result: int, path: os.PathLike[str] | None = None) -> int:
    """Return the result of a call. Raises `OSError`, which names `path`, if the call failed."""
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), None if path is None else os.fspath(path))
    return result
