"""The new directories of a restore without a server: of the server, its store and its log."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import signal
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.cli.server.start import load_settings
from decube.config.data_path import choose_path
from decube.config.settings import Settings
from decube.config.store_directories import log_directories
from decube.daemon.backends.stores import embedded_options, open_embedded
from decube.daemon.data_directory import UNFINISHED_RESTORE_MARKER, list_entries
from decube.keyring.sources import find_key_files
from decube.kit.errors import (
    DISK_FULL_ERRNOS,
    Conflict,
    Denied,
    Exhausted,
    Invalid,
    Unavailable,
    system_reason,
)
from decube.kit.files import sync_directory
from decube.kit.ownership import creating_files_for_owner
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.cli.snapshots.options import OfflineOptions
    from decube.store.embedded import EmbeddedOptions, EmbeddedStore


class RestoreTarget(NamedTuple):
    """A new data directory. `settings` are the defaults, except for the store's directories.

    `key_files` were put there for the restore, and stay whatever its result.
    """

    directory: Path
    settings: Settings
    key_files: tuple[Path, ...] = ()

    def store_options(self) -> EmbeddedOptions:
        """Return the options for creating the store."""
        return embedded_options(self.settings, self.directory)

    async def open_store(self) -> EmbeddedStore:
        """Open the restored store."""
        return await open_embedded(self.settings, self.directory)


@contextlib.contextmanager
def creating_target(options: OfflineOptions) -> Iterator[RestoreTarget]:
    """Create the empty directories of a restore, and clean them up after an error or a dry run.

    Raises `Conflict` if one has other files than `key_files`.
    """
    target = select_target(options)
    # Sorted, so that a parent is checked before its child is created.
    paths = sorted({target.directory, *log_directories(target.settings, target.directory)})
    kept = [*paths, *target.key_files, *(file.parent for file in target.key_files)]
    with (
        _interrupted_by_termination(),
        contextlib.ExitStack() as cleanup,
        contextlib.ExitStack() as ownership,
    ):
        for path in paths:
            is_new = _ensure_empty_directory(path, kept)
            cleanup.callback(_clean_up_directory, path, kept, is_new=is_new)
            if is_new and os.geteuid() == 0 and path_exists(target.directory):
                owner = target.directory.stat()
                os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
            ownership.enter_context(creating_files_for_owner(path))
        # Not a file, which the store would reject if it shares the directory.
        marker = target.directory / UNFINISHED_RESTORE_MARKER
        _ensure_empty_directory(marker, paths)
        sync_directory(target.directory)
        yield target
        if not options.dry_run:
            marker.rmdir()
            sync_directory(target.directory)
            cleanup.pop_all()


@contextlib.contextmanager
def _interrupted_by_termination() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP as Ctrl-C, so that the directories are cleaned up."""
    with contextlib.ExitStack() as handlers:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is signal.SIG_DFL:
                with contextlib.suppress(ValueError):  # not the main thread
                    signal.signal(number, signal.default_int_handler)
                    handlers.callback(signal.signal, number, signal.SIG_DFL)
        yield


def select_target(options: OfflineOptions) -> RestoreTarget:
    """Return the new data directory. Without `--secret-file` it may have the key files."""
    target = _select_target(options)
    files = () if options.secret_file else find_key_files(target.directory)
    return target._replace(key_files=tuple(files))


def _select_target(options: OfflineOptions) -> RestoreTarget:
    """Return the directories that `decube up` uses with the same `--data-dir` or `--config`."""
    defaults = Settings()
    if options.data_dir is not None:
        return RestoreTarget(options.data_dir.absolute(), defaults)
    settings = load_settings(options.config, None)
    if settings.store.backend not in ("embedded", "auto"):
        raise Invalid(
            f"the backend {settings.store.backend} does not read a restored data directory",
            field="config",
            hint="--to-endpoint fills an empty etcd; `decube cluster restore` restores a cluster",
        )
    if settings.store.engine == "memory":
        raise Invalid("the engine memory does not read a restored data directory", field="config")
    etcd = replace(defaults.etcd, data_dir=settings.etcd.data_dir, wal_dir=settings.etcd.wal_dir)
    return RestoreTarget(
        choose_path(settings.node.data_dir, os.environ), replace(defaults, etcd=etcd)
    )


def _ensure_empty_directory(directory: Path, targets: list[Path]) -> bool:
    """Create the directory if needed, and return whether it is new. It may hold only `targets`."""
    try:
        is_new = not path_exists(directory)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        folders = {file.parent for file in find_key_files(directory) if file in targets}
        entries = (path for folder in {directory, *folders} for path in list_entries(folder))
        entry = next((path for path in entries if path not in targets), None)
    except OSError as error:
        message = f"cannot use the data directory {directory}: {system_reason(error)}"
        if error.errno in DISK_FULL_ERRNOS:
            raise Exhausted(message) from error
        raise (Denied if error.errno == errno.EACCES else Unavailable)(message) from error
    if entry is not None:
        raise Conflict(
            f"the data directory {directory} is not empty: it has {entry.name}",
            hint="existing files are never replaced: choose a new directory, or empty this one",
        )
    return is_new


def _clean_up_directory(directory: Path, targets: list[Path], *, is_new: bool) -> None:
    """Return the directory to its original state: empty or absent."""
    for entry in set(list_entries(directory)).difference(targets):
        if entry.is_dir():
            shutil.rmtree(entry, ignore_errors=True)
        else:
            entry.unlink(missing_ok=True)
    if is_new:
        # The cause of the failed restore is more important than this one.
        with contextlib.suppress(OSError):
            directory.rmdir()
