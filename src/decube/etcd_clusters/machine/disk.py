"""The data directory of this machine's etcd member.

Data is never deleted. Unusable data is set aside: renamed to `member.<time>.<reason>` in the same
directory, for the user to delete.
"""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING, Final

from decube.kit.clock import Clock, SystemClock
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import sync_directory
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path


MEMBER: Final = "member"
_SYSTEM_CLOCK: Final = SystemClock()


class MemberDisk:
    """The data and WAL directories of the local etcd member."""

    def __init__(
        self, directory: Path, wal_directory: Path | None = None, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self.directory = directory
        self._wal = wal_directory
        self._clock = clock

    def prepare(self) -> None:
        """Create the data directory with mode 0700, which etcd requires."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.directory.chmod(0o700)

    @property
    def member(self) -> Path:
        """The `member` subdirectory, which etcd creates."""
        return self.directory / MEMBER

    @property
    def has_data(self) -> bool:
        """Whether a member has started here: etcd creates its WAL last, and atomically.

        Raises `StartFailure` if the directory cannot be read: an unreadable disk is not an empty
        one.
        """
        wal = self._wal or self.member / "wal"
        try:
            return any(entry.suffix == ".wal" for entry in wal.iterdir())
        except FileNotFoundError:
            return False
        except OSError as error:
            raise StartFailure(
                f"cannot read the data of etcd in {wal}: {error.strerror}",
                ExitCode.DATA_DIRECTORY_NOT_WRITABLE,
                hint="mount the disk, or run this command as its owner",
            ) from error

    @property
    def database_bytes(self) -> int:
        """The size of etcd's database file, 0 without one."""
        try:
            return (self.member / "snap" / "db").stat().st_size
        except OSError:
            return 0

    def set_aside(self, reason: str) -> Path | None:
        """Rename the member's data out of the way. Return its new path, None if there was none."""
        timestamp = f"{self._clock.now():%Y%m%dT%H%M%S%f}"
        moved = None
        # The WAL first: without it, the rest does not count as data.
        for path in (self._wal, self.member):
            if path is not None and path_exists(path):
                moved = path.with_name(f"{path.name}.{timestamp}.{reason}")
                path.rename(moved)
                sync_directory(path.parent)
        return moved

    def install_restored(self, restored: Path) -> None:
        """Move a restored `member` directory into the data directory."""
        self.set_aside("before-restore")
        wal_copy = None
        if self._wal is not None:
            wal_copy = _copy_directory(
                restored / MEMBER / "wal", self._wal.with_name(f"{self._wal.name}.partial")
            )
            shutil.rmtree(restored / MEMBER / "wal")
        (restored / MEMBER).rename(self.member)
        sync_directory(self.directory)
        if self._wal is not None and wal_copy is not None:
            # The WAL last: without its database it would start as an empty member.
            wal_copy.rename(self._wal)
            sync_directory(self._wal.parent)


def _copy_directory(source: Path, destination: Path) -> Path:
    """Copy a directory durably, also to another file system."""
    shutil.rmtree(destination, ignore_errors=True)
    shutil.copytree(source, destination)
    for copied in destination.iterdir():
        with copied.open("rb") as file:
            os.fsync(file.fileno())
    sync_directory(destination)
    return destination
