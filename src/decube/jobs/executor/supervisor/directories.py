"""The directory of each attempt, and its deletion in the background.

    runs/RUN.ATTEMPT/           the attempt's files, until the server has its result
    runs/RUN.ATTEMPT/work/      the job's working directory, until the job has ended
    runs/RUN.ATTEMPT/secrets/   its secret files, just as long
    trash/                      directories that are being deleted

No directory is used twice, so nothing that a job does to its own reaches another job.
"""

from __future__ import annotations

import contextlib
import math
import os
import stat
import sys
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.secret_files import SECRETS
from decube.kit.boot_clock import timestamp

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable
    from pathlib import Path

_RUNS: Final = "runs"
_WORK: Final = "work"
_BATCH_INTERVAL_S: Final = 1.0
"""Short jobs share one deletion, which needs a process or a thread."""


class RunDirectory:
    """The directory of one attempt. Only `work` belongs to the job's user."""

    def __init__(self, data_directory: Path, attempt: str) -> None:
        self.path = data_directory / _RUNS / attempt
        self.work = self.path / _WORK
        self.secrets = self.path / SECRETS

    def create(self) -> None:
        """Create the directory unless it exists. Raises `OSError`."""
        try:
            _create_passable_directory(self.path)
        except FileNotFoundError:
            _create_passable_directory(self.path.parent)
            _create_passable_directory(self.path)

    def create_work(self, owner: tuple[int, int] | None) -> None:
        """Create the empty working directory for a uid and gid. Raises `OSError`."""
        self.create()
        self.work.mkdir(mode=0o700)
        if owner is not None:
            os.chown(self.work, *owner)


class DirectoryCleaner:
    """Collects the directories to delete. The supervisor deletes one batch at a time."""

    def __init__(self, data_directory: Path, attempts: Collection[str]) -> None:
        """Queue what an earlier supervisor left. `attempts` are those that still have a result."""
        self._runs = data_directory / _RUNS
        self._trash = data_directory / "trash"
        self._is_busy = False
        self._next_batch_s = 0.0
        self._queued = _entries(self._trash)
        if (data_directory / _WORK).exists():  # release a9347073 had the working directories there
            self._queued.append(data_directory / _WORK)
        # Without `work`, the executor may be preparing the attempt.
        self._queued += [
            run / _WORK if run.name in attempts else run
            for run in _entries(self._runs)
            if os.path.lexists(run / _WORK)
        ]
        self._queued += filter(os.path.lexists, (run / SECRETS for run in _entries(self._runs)))

    def add(self, path: Path) -> None:
        """Queue a directory, which need not exist."""
        self._queued.append(path)

    @property
    def due_s(self) -> float:
        """When the next batch may begin, in seconds since boot."""
        return self._next_batch_s if self._queued and not self._is_busy else math.inf

    def begin_batch(self, now_s: float) -> list[Path]:
        """Return the queued directories, for `delete` and then `end_batch`."""
        batch, self._queued = self._queued, []
        self._is_busy, self._next_batch_s = True, now_s + _BATCH_INTERVAL_S
        return batch

    def end_batch(self, postponed: Iterable[Path] = ()) -> None:
        """Allow the next batch, with the directories whose deletion could not begin."""
        self._is_busy = False
        self._queued += postponed

    def close(self, attempts: Collection[str]) -> None:
        """Delete the queued directories, and those of all attempts but these. Blocks."""
        unused = [run for run in _entries(self._runs) if run.name not in attempts]
        self.delete([*self._queued, *unused])

    def delete(self, paths: Iterable[Path]) -> None:
        """Delete directory trees, whatever their modes and depth, and log what remains. Blocks.

        Each directory is moved into the trash before it is emptied. There, no process of a job can
        replace it with a symbolic link, and paths stay short. A mount point cannot be moved, so
        other file systems are never entered. And a slow `rmdir` locks the trash, not the parent in
        which the next job's directory is created.
        """
        with contextlib.suppress(OSError):
            self._trash.mkdir(mode=0o700)
        directories = self._unlink_or_move(paths)
        while directories:
            directory = directories.pop()
            try:
                if directory.is_symlink() or not directory.is_dir():  # swapped before the move
                    directory.unlink()
                else:
                    directories += self._unlink_or_move(directory.iterdir())
                    directory.rmdir()
            except OSError as error:
                _log_failure(directory, error)

    def _unlink_or_move(self, paths: Iterable[Path]) -> list[Path]:
        """Delete the files among some paths, move the directories, and return their new paths."""
        moved = []
        for path in paths:
            try:
                status = path.lstat()
                if not stat.S_ISDIR(status.st_mode):
                    path.unlink()
                    continue
                # Root needs no permission, and must not follow a link that a job swaps in.
                if ~status.st_mode & stat.S_IRWXU and os.geteuid():
                    path.chmod(0o700)
                moved.append(path.rename(self._trash / str(status.st_ino)))
            except FileNotFoundError:
                continue
            except OSError as error:
                _log_failure(path, error)
        return moved


def _create_passable_directory(path: Path) -> None:
    with contextlib.suppress(FileExistsError):  # An existing one can be closed to other jobs.
        path.mkdir(mode=0o711)
        path.chmod(0o711)  # whatever the umask is, another user must reach `work`


def _entries(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except OSError:
        return []


def _log_failure(path: Path, error: OSError) -> None:
    with contextlib.suppress(OSError):  # the disk of the log is full
        sys.stderr.write(f"{timestamp()} cannot delete {str(path)!r}: {error.strerror}\n")
