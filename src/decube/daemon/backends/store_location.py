"""Keeps a used data directory from starting empty because its store is somewhere else.

That happens with a disk that is not mounted, a changed `etcd.data_dir` or `etcd.wal_dir`, and
`--data-dir`, which overrides both. The file `store-location` names a log outside its default place.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.config.settings import Settings
from decube.daemon.backends.stores import log_directories
from decube.daemon.data_directory import directory_failure
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file

if TYPE_CHECKING:
    from pathlib import Path

_FILE_NAME: Final = "store-location"


def reject_missing_store(settings: Settings, data_directory: Path) -> None:
    """Raise `StartFailure` if a start would create a store although the server already had one."""
    log, _ = log_directories(settings, data_directory)
    default_log, default_store = log_directories(Settings(), data_directory)
    file = data_directory / _FILE_NAME
    try:
        if settings.store.engine == "memory" or _has_segments(log):
            return
        if file.exists():
            previous, way_out = os.fsdecode(file.read_bytes()).strip(), f"delete {file}"
        elif _has_segments(default_log):
            previous, way_out = str(default_log), f"move {default_store} away"
        else:
            return
    except OSError as error:
        raise directory_failure(error.filename or log, error) from error
    place = "there" if previous == str(log) else f"in {previous}"
    raise StartFailure(
        f"there is no store in {log}, but this server had its log {place}",
        ExitCode.STORE_MISSING,
        hint="mount its disk, or correct etcd.data_dir and etcd.wal_dir, which --data-dir "
        f"overrides; to start with an empty store, {way_out}",
    )


def record_store_location(settings: Settings, data_directory: Path) -> None:
    """Record where the log of the opened store is."""
    if settings.store.engine == "memory":
        return
    log, _ = log_directories(settings, data_directory)
    file = data_directory / _FILE_NAME
    with suppress(OSError):  # A server with a full disk must start.
        if log == log_directories(Settings(), data_directory)[0]:
            file.unlink(missing_ok=True)
        else:
            replace_file(file, os.fsencode(log) + b"\n")


def _has_segments(log: Path) -> bool:
    return log.is_dir() and any(file.suffix == ".log" for file in log.iterdir())
