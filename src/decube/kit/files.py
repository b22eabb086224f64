"""Atomic and durable file writes, change detection, and in-memory files."""

from __future__ import annotations

import os
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid, system_reason

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

FileSignature = tuple[int, int, int] | None

PARTIAL: Final = ".partial"
"""The suffix of temporary files that are not yet renamed into place."""
_CLOSE_ON_EXEC: Final = 1


def replace_file(
    path: Path, content: bytes, *, mode: int = 0o600, owner: tuple[int, int] | None = None
) -> None:
    """Replace a file atomically, through a unique temporary file. Raises `OSError`.

    The content is fsynced. The rename is durable only after `sync_directory`. With `owner`, a uid
    and a gid, the file has them and exactly `mode` before it appears, also after a crash.
    """
    _write_atomically(path, content, mode, os.replace, owner)


def replace_file_durably(path: Path, content: bytes) -> None:
    """Replace a private file, so that the new content survives a power loss. Raises `OSError`."""
    replace_file(path, content)
    sync_directory(path.parent)


def write_private_file(path: Path, content: bytes) -> None:
    """Replace a file of credentials, and create its private directory. Raises `Invalid`."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, content)
    except OSError as error:
        raise Invalid(f"cannot write {path}: {system_reason(error)}") from error


def create_file(path: Path, content: bytes) -> None:
    """Create a private file atomically. Raises `FileExistsError` and other `OSError`s."""
    _write_atomically(path, content, 0o600, os.link)


def _write_atomically(
    path: Path,
    content: bytes,
    mode: int,
    publish: Callable[[Path, Path], None],
    owner: tuple[int, int] | None = None,
) -> None:
    partial = path.with_name(f"{path.name}.{secrets.token_hex(4)}{PARTIAL}")
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if owner is not None:
                os.fchown(descriptor, *owner)
                os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        publish(partial, path)
    finally:
        with suppress(OSError):
            partial.unlink()


def sync_directory(directory: Path) -> None:
    """Make the renames in a directory durable. Raises `OSError`."""
    if not hasattr(os, "O_DIRECTORY"):
        return  # Windows cannot open a directory
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def file_signature(path: Path) -> FileSignature:
    """Return a file's inode, size and mtime, to detect changes; None if `stat` fails."""
    try:
        stat = path.stat()
    except OSError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns


def create_memfd(name: str) -> int:
    """Return the descriptor of a new memfd, for secrets that libraries read only from files."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    # Only conda-forge's Python lacks the call.
    from decube.kit.process.libc import LIBC, check_libc_result  # noqa: PLC0415 - see above

    return check_libc_result(LIBC.memfd_create(name.encode(), _CLOSE_ON_EXEC))
