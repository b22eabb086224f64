"""The directories of a node's local volumes, and a record of the last use of each.

    storage/NAME/               the files of a volume
    storage-records/NAME.json   its `VolumeRecord`

All methods block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import re
import shutil
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.durable_files import replace_file, sync_directory
from decube.parts.orchestrator.agent.mounts import mounts_in
from decube.parts.orchestrator.model.local_volumes import VolumeRecord

if TYPE_CHECKING:
    from pathlib import Path

_VOLUME_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
"""It excludes `lost+found`."""
_DELETED: Final = ".deleted-"


class Storage:
    """The storage below the data directory of an agent."""

    def __init__(self, directory: Path) -> None:
        self._volumes = directory / "storage"
        self._records = directory / "storage-records"
        for path in (self._volumes, self._records):
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(0o700)

    def path(self, name: str) -> Path:
        """Return the directory of a volume."""
        return self._volumes / name

    def names(self) -> set[str]:
        """Return the volumes that have a directory."""
        paths = self._volumes.glob("*")
        return {path.name for path in paths if _VOLUME_NAME.fullmatch(path.name) and path.is_dir()}

    def create(self, name: str) -> None:
        """Create an empty directory."""
        self._volumes.mkdir(mode=0o700, exist_ok=True)
        self.path(name).mkdir()
        self.path(name).chmod(0o777)  # Containers run as any user.
        sync_directory(self._volumes)

    def remove(self, name: str) -> None:
        """Delete a directory and its record. Of a symbolic link, only the link is deleted."""
        path = self.path(name)
        if path.is_symlink():
            path.unlink()
        elif mounts := mounts_in(path):
            raise OSError(errno.EBUSY, f"another file system is mounted at {mounts[0]}")
        elif path.exists():
            # After a crash, no pod must find half of the files.
            path.rename(self._volumes / f"{_DELETED}{name}")
        self._record_file(name).unlink(missing_ok=True)
        self.finish_removals()

    def finish_removals(self) -> None:
        """Delete what is left of removed directories."""
        for path in self._volumes.glob(f"{_DELETED}*"):
            shutil.rmtree(path)

    def record(self, name: str) -> VolumeRecord | None:
        """Return the record of a volume, None if it has none that can be read."""
        try:
            return msgspec.json.decode(self._record_file(name).read_bytes(), type=VolumeRecord)
        except (FileNotFoundError, msgspec.DecodeError):
            return None

    def save(self, name: str, record: VolumeRecord) -> None:
        """Replace the record of a volume."""
        self._records.mkdir(mode=0o700, exist_ok=True)
        replace_file(self._record_file(name), msgspec.json.encode(record))
        sync_directory(self._records)

    def _record_file(self, name: str) -> Path:
        return self._records / f"{name}.json"
