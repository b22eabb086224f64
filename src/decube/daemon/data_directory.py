"""The data directory: its path, and the lock that reserves it for one process.

It contains, next to the store's own files:

* `decube.lock`: locked (flock) while the server runs; contains its pid. The lock ends with the
  process, also after `kill -9`. The file stays.
* `earlier-defaults.json`: the defaults that upgrades have kept; see `config.changed_defaults`.
* `incarnation`: with a shared store, identifies the last server process that held the lock.
* `node.json`: pid and bound addresses of the running server, written when it is ready and removed
  when it stops. After `kill -9` it is stale.
* `snapshot-locations`, `job-log-locations`: the values that `snapshot.location` and
  `jobs.log_location` have had.
* `backup-location`: the location that a command has set, encrypted. `location-writer`: what this
  cluster has written there. `cluster-secret.saved`: the id of the secret that was saved last.
* `store-location`: the directory of the embedded store's log, if that is not the default one.
* `unfinished-restore/`: exists while a restore fills the directory, and after it was killed.

A directory that a failed start created, and that contains nothing else, is removed again.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from decube.config.data_files import DEFAULTS_FILE, SERVER_LOCK_FILE
from decube.kit.errors import DISK_FULL_ERRNOS, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.presence import path_exists
from decube.kit.process.boot import read_boot_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path
    from types import TracebackType

    from decube.kit.ids import Ids

LOCK_FILE: Final = SERVER_LOCK_FILE
INCARNATION_FILE: Final = "incarnation"
NODE_FILE: Final = "node.json"
UNFINISHED_RESTORE_MARKER: Final = "unfinished-restore"

_PRIVATE: Final = 0o700
_NO_LOCKS: Final = (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL)
_HINT_LOCKS: Final = (
    "use a local disk or NFS 4; for NFS 3, run rpc.statd on this machine, or mount with "
    "local_lock=flock if no other machine uses the directory"
)
_HINT_DISK_FULL: Final = "free space on that disk, or enlarge it; the data stays as it is"
_HINT_OWNER: Final = (
    "give this user write permission, or run the server as the owner; only a new store may use "
    "another --data-dir"
)
# Directories that file systems create in their root.
_FILE_SYSTEM_NAMES: Final = frozenset({"lost+found", ".snapshot", ".snapshots", ".zfs"})


def list_entries(path: Path) -> Iterator[Path]:
    """Return the entries of a directory, except `lost+found` and the like."""
    return (entry for entry in path.iterdir() if entry.name not in _FILE_SYSTEM_NAMES)


class Incarnation(NamedTuple):
    """The ids of this server process, and of an earlier one that has certainly ended, or ""."""

    current: str = ""
    ended: str = ""


class DataDirectory:
    """A context manager that creates the data directory and holds its lock."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock: int | None = None
        self._created: list[Path] = []

    def __enter__(self) -> Self:
        """Create the directory if it is missing, and lock it. Raises `StartFailure`."""
        if os.path.lexists(self.path / UNFINISHED_RESTORE_MARKER):
            raise StartFailure(
                f"the restore into {self.path} has not finished: its store may accept credentials "
                "that were revoked",
                ExitCode.STORE_MISSING,
                hint="if the restore no longer runs, empty its directories and restore again",
            )
        missing = [path for path in (self.path, *self.path.parents) if not path.exists()]
        try:
            self.path.mkdir(mode=_PRIVATE, parents=True, exist_ok=True)
            self._created = missing
            self._lock = _lock_directory(self.path)
        except OSError as error:
            self._remove_created_directories()
            raise directory_failure(self.path, error) from error
        except StartFailure as failure:
            # Another server that started at the same time can use the new directory now.
            if failure.exit_code != ExitCode.DATA_DIRECTORY_IN_USE:
                self._remove_created_directories()
            raise
        return self

    def __exit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Remove `node.json` and release the directory."""
        if self._lock is not None:
            (self.path / NODE_FILE).unlink(missing_ok=True)
            if error is not None:
                self._remove_created_directories()
            os.close(self._lock)
            self._lock = None

    def publish(self, node_info: Mapping[str, object]) -> None:
        """Atomically write `node.json`, which describes the running server."""
        path = self.path / NODE_FILE
        partial = path.with_suffix(".partial")
        try:
            partial.write_text(json.dumps(node_info, indent=2) + "\n", encoding="utf-8")
            partial.replace(path)
        except OSError as error:
            raise directory_failure(self.path, error) from error

    def begin_incarnation(self, ids: Ids) -> Incarnation:
        """Record a new id for this process, and return it with that of the lock's last holder.

        An id names the boot and the locked inode. A running or paused server still has its lock,
        so the same lock proves its end; a copy of the directory has another. The random suffix
        separates machines that were cloned from one memory image, which share the rest.
        """
        if self._lock is None:
            return Incarnation()
        path = self.path / INCARNATION_FILE
        try:
            lock = os.fstat(self._lock)
            prefix = f"{read_boot_id()}/{lock.st_dev}/{lock.st_ino}/"
            previous = path.read_text("ascii", errors="replace") if path_exists(path) else ""
            current = prefix + ids.uid()
            path.write_text(current, "ascii")  # No sync: it is void after a reboot.
        except OSError:
            return Incarnation()  # An election then waits for the lease.
        return Incarnation(current, previous if previous.startswith(prefix) else "")

    def _remove_created_directories(self) -> None:
        """Remove the directories that this start created, if there is nothing in them."""
        with contextlib.suppress(OSError):
            names = {entry.name for entry in self.path.iterdir()} if self._created else set()
            if names - {INCARNATION_FILE, DEFAULTS_FILE} == {LOCK_FILE}:
                (self.path / DEFAULTS_FILE).unlink(missing_ok=True)
                (self.path / INCARNATION_FILE).unlink(missing_ok=True)
                (self.path / LOCK_FILE).unlink()
            for path in self._created:
                path.rmdir()


def _lock_directory(directory: Path) -> int:
    """Lock the directory and return the file descriptor. Raises `OSError`, `StartFailure`."""
    import fcntl  # noqa: PLC0415 - clients import this module, also on Windows

    path = directory / LOCK_FILE
    while True:
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # A failed start may have removed the file after it was opened here.
            if path_exists(path) and os.path.samestat(os.fstat(lock), path.stat()):
                os.ftruncate(lock, 0)
                os.pwrite(lock, f"{os.getpid()}\n".encode(), 0)
                return lock
        except BlockingIOError:
            holder = os.pread(lock, 32, 0).decode(errors="replace").strip() or "unknown"
            os.close(lock)
            raise in_use_failure(directory, holder) from None
        except OSError as error:
            os.close(lock)
            if error.errno in _NO_LOCKS:
                raise _locks_unsupported_error(directory, error) from error
            raise
        os.close(lock)


def in_use_failure(path: Path | str, pid: object) -> StartFailure:
    """Return the error for a directory that another server uses."""
    return StartFailure(
        f"the data directory {path} is in use by process {pid}",
        ExitCode.DATA_DIRECTORY_IN_USE,
        hint="stop that server first; a second server needs its own --data-dir, and starts empty",
    )


def _locks_unsupported_error(path: Path, error: OSError) -> StartFailure:
    return StartFailure(
        f"cannot lock the data directory {path}: its file system has no lock service "
        f"({system_reason(error)})",
        ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
        hint=_HINT_LOCKS,
    )


def directory_failure(path: Path | str, error: OSError) -> StartFailure:
    """Return the `StartFailure` for an `OSError` in the data directory."""
    reason = system_reason(error)
    if isinstance(error, FileExistsError | NotADirectoryError):
        return StartFailure(
            f"cannot write the data directory {path}: there is a file where a directory should be",
            ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
            hint="--data-dir or node.data_dir must name a directory; a missing one is created",
        )
    if error.errno in DISK_FULL_ERRNOS:
        return disk_full_failure(f"{path}: {reason}")
    return not_writable_failure(f"{path}: {reason}")


def disk_full_failure(reason: str) -> StartFailure:
    """Return the error for a full disk."""
    return StartFailure(
        f"no room in the data directory {reason}", ExitCode.DISK_FULL, hint=_HINT_DISK_FULL
    )


def not_writable_failure(reason: str) -> StartFailure:
    """Return the error for missing permissions."""
    return StartFailure(
        f"cannot write the data directory {reason}",
        ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
        hint=_HINT_OWNER,
    )
