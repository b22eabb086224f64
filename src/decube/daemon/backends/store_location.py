"""Keeps a used data directory from starting empty because its store is somewhere else.

That happens with a disk that is not mounted, a changed `etcd.data_dir` or `etcd.wal_dir`, and
`--data-dir`, which overrides both. The file `store-location` names a log outside its default place.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from decube.config.settings import Settings
from decube.config.store_directories import log_directories
from decube.daemon.backends.stores import has_log_segments
from decube.daemon.data_directory import directory_failure
from decube.installation.layout import STORE_LOCATION_FILE
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file
from decube.kit.presence import path_exists


def reject_missing_store(settings: Settings, data_directory: Path) -> None:
    """Raise `StartFailure` if the settings do not lead to the store that the server last used."""
    if settings.store.engine == "memory":
        return
    log, store = log_directories(settings, data_directory)
    default_log, default_store = log_directories(Settings(), data_directory)
    file = data_directory / STORE_LOCATION_FILE
    try:
        if not has_log_segments(log) and has_log_segments(default_log):  # as after a restore
            raise _missing_store_failure(
                f"there is no store in {log}, but one in {default_log}",
                f"or move that log there, and the other files of {default_store} to {store}",
            )
        if not path_exists(file):
            return
        previous = Path(os.fsdecode(file.read_bytes()).removesuffix("\n"))
        if not has_log_segments(log):
            place = "there" if previous == log else f"in {previous}"
            raise _missing_store_failure(
                f"there is no store in {log}, but this server had its log {place}",
                f"to start with an empty store, delete {file}",
            )
        if has_log_segments(previous) and not previous.samefile(log):
            raise _missing_store_failure(
                f"the store in {log} may be outdated: this server had its log in {previous}",
                f"to use it anyway, delete {file}",
            )
    except OSError as error:
        raise directory_failure(error.filename or log, error) from error


def _missing_store_failure(message: str, alternative: str) -> StartFailure:
    hint = "mount its disk, or correct etcd.data_dir and etcd.wal_dir, which --data-dir overrides"
    return StartFailure(message, ExitCode.STORE_MISSING, hint=f"{hint}; {alternative}")


def record_store_location(settings: Settings, data_directory: Path) -> None:
    """Record where the log of the opened store is."""
    if settings.store.engine == "memory":
        return
    log, _ = log_directories(settings, data_directory)
    file = data_directory / STORE_LOCATION_FILE
    with suppress(OSError):  # A server with a full disk must start.
        if log == log_directories(Settings(), data_directory)[0]:
            file.unlink(missing_ok=True)
        else:
            replace_file(file, os.fsencode(log) + b"\n")
