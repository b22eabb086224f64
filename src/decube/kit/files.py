"""Atomic and durable file writes, change detection, and in-memory files."""

from __future__ import annotations

import os
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

PARTIAL: Final = ".partial"
"""The end of the names of unfinished files."""
_CLOSE_ON_EXEC: Final = 1


def replace_file(path: Path, content: bytes, *, mode: int = 0o600) -> None:
    """Write a file in one step: readers see either the old or the new one. Raises `OSError`.

    The content is durable. The rename is after `sync_directory`. Of several writers, the last one
    decides, so each has a partial file of its own.
    """
    _write(path, content, mode, os.replace)


def create_file(path: Path, content: bytes, *, mode: int = 0o600) -> None:
    """Write a new file in one step, like `replace_file`. Of several writers, the first one decides.

    Raises `FileExistsError` and other `OSError`s.
    """
    _write(path, content, mode, os.link)


def _write(path: Path, content: bytes, mode: int, publish: Callable[[Path, Path], None]) -> None:
    partial = path.with_name(f"{path.name}.{secrets.token_hex(4)}{PARTIAL}")
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        publish(partial, path)
    finally:
        with suppress(OSError):
            partial.unlink()


def sync_directory(folder: Path) -> None:
    """Make the renames in a directory durable. Raises `OSError`."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def memory_file(name: str) -> int:
    """Return the descriptor of a new file that is on no disk. The name is only for people.

    Builds of Python for old systems, such as conda-forge's, lack `os.memfd_create`.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes  # noqa: PLC0415 - rarely needed

    system = ctypes.CDLL(None, use_errno=True)
    descriptor = int(system.memfd_create(name.encode(), _CLOSE_ON_EXEC))
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor
