"""The directories of a node's local volumes, and the files with their metadata."""

from __future__ import annotations

import errno
import os
import re
import threading
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.disk_images.store import DiskImageStore
from decube.agent.host_stats import disk_usage
from decube.agent.mounts import mount_points_below
from decube.agent.tree_removal import remove_tree
from decube.kit.disk_reserve import Space
from decube.kit.files import replace_file_durably, sync_directory
from decube.kit.ids import RandomIds
from decube.kit.presence import directory_exists, path_exists
from decube.kit.process.libc import LIBC
from decube.kube.local_volumes import OnDiskVolumeRecord

if TYPE_CHECKING:
    from pathlib import Path

_VOLUME_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
"""Excludes `lost+found`, deleted volumes, and directories that are being erased."""
_DELETED_PREFIX: Final = ".deleted-"


class LocalVolumeDirectoryStore:
    """The directories of local-path PersistentVolumes. All methods block, and raise `OSError`.

    In the agent's data directory, `storage/NAME/` holds the files of a volume, and
    `storage-records/NAME.json` its `OnDiskVolumeRecord`. For a disk image, `storage/NAME` is a link
    (`disk_images/store.py`).
    """

    def __init__(self, directory: Path) -> None:
        self.root = directory / "storage"
        self._records = directory / "storage-records"
        self.images = DiskImageStore(directory)
        self._erasing = threading.Lock()
        for path in (self.root, self._records):
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(0o700)
        # If empty, it may be the mount point of an absent disk, which any pod may have used.
        witnesses = [self.root] if self.volume_names() else [self.root, directory / "pods"]
        self.changed_before_start_s = max(
            path.stat().st_mtime for path in witnesses if path_exists(path)
        )
        """The latest time at which an earlier agent may have added or lost a directory."""

    def path(self, name: str) -> Path:
        """Return the directory of a volume."""
        return self.root / name

    def volume_names(self) -> set[str]:
        """Return the names of the local volumes that have a directory on this node."""
        paths = self.root.glob("*")
        names = (path.name for path in paths if _VOLUME_NAME.fullmatch(path.name))
        return set(filter(self.exists, names))

    def exists(self, name: str) -> bool:
        """Return whether a volume has a directory, or a disk image that may not be mounted."""
        if self.images.is_image(name):
            return self.images.has_image(name)
        return directory_exists(self.path(name))

    def usage(self, name: str) -> Space:
        """Return what a volume takes of the disk."""
        if self.images.is_image(name):
            return Space(self.images.allocated_bytes(name))
        return Space(*disk_usage(self.path(name)))

    def create(self, name: str) -> None:
        """Create the empty directory of a local volume."""
        self.root.mkdir(mode=0o700, exist_ok=True)
        if self.images.is_image(name) and not self.exists(name):
            self.path(name).unlink()
        self.path(name).mkdir()
        self.path(name).chmod(0o777)  # Containers run as any user.
        sync_directory(self.root)

    def remove(self, name: str) -> None:
        """Delete a volume's directory and metadata file. Symbolic links are not followed."""
        self.discard(name)
        self.purge_deleted_volume_directories()

    def discard(self, name: str) -> None:
        """Rename a directory for deletion, so that no pod finds half of it after a crash."""
        self.require_no_mounts(name)
        path = self.path(name)
        is_image = self.images.is_image(name)
        if path.is_symlink() and not is_image:
            path.unlink()
        elif is_image or path_exists(path):
            path.rename(self.root / f"{_DELETED_PREFIX}{RandomIds().uid()}")
        self.metadata_file(name).unlink(missing_ok=True)

    def require_no_mounts(self, name: str) -> None:
        """Raise if deleting a volume's directory would delete the files of another file system."""
        path = self.path(name)
        if not path.is_symlink() and (mounts := mount_points_below(path)):
            raise OSError(errno.EBUSY, f"another file system is mounted at {mounts[0]}")

    def purge_deleted_volume_directories(self) -> None:
        """Delete the directories that were renamed for deletion, also after one that fails."""
        errors = []
        with self._erasing:
            for path in self.root.glob(f"{_DELETED_PREFIX}*"):
                try:
                    if self.images.is_image(path.name):
                        self.images.erase(path)
                    else:
                        remove_tree(path)
                except OSError as error:
                    errors.append(error)
        if errors:
            raise errors[0]

    def sync_disk(self) -> None:
        """Make the space of deleted files count as free, which btrfs delays by half a minute."""
        descriptor = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
        LIBC.syncfs(descriptor)
        os.close(descriptor)

    def read_volume_metadata(self, name: str) -> OnDiskVolumeRecord | None:
        """Return the saved metadata of a local volume, None if it is missing or unreadable."""
        try:
            return msgspec.json.decode(
                self.metadata_file(name).read_bytes(), type=OnDiskVolumeRecord
            )
        except FileNotFoundError, msgspec.DecodeError:
            return None

    def save_volume_metadata(self, name: str, record: OnDiskVolumeRecord) -> None:
        """Replace the metadata file of a local volume."""
        self._records.mkdir(mode=0o700, exist_ok=True)
        replace_file_durably(self.metadata_file(name), msgspec.json.encode(record))

    def metadata_file(self, name: str) -> Path:
        """Return the file with the metadata of a directory."""
        return self._records / f"{name}.json"
