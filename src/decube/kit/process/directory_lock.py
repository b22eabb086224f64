"""Locks a data directory, so that only one process uses it."""

from __future__ import annotations

import fcntl
import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

from decube.kit.errors import system_reason
from decube.kit.exit_codes import ExitCode, StartFailure

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def lock_directory(directory: Path, holder: str, options: str = "--data-dir") -> Iterator[None]:
    """Create and lock a directory. Raises `StartFailure`, naming `holder` if it is in use."""
    try:
        directory.mkdir(parents=True, exist_ok=True)
        lock = os.open(directory / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise unwritable_directory_error(directory, error) from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(lock)
        raise StartFailure(
            f"{holder} uses {directory}",
            ExitCode.DATA_DIRECTORY_IN_USE,
            hint=f"stop it first, or choose another {options}",
        ) from error
    try:
        yield
    finally:
        os.close(lock)


def unwritable_directory_error(directory: Path, error: OSError) -> StartFailure:
    """Return the error for a directory that cannot be created or written."""
    return StartFailure(
        f"cannot use {directory}: {system_reason(error)}",
        ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
        hint="choose another directory with --data-dir",
    )
