"""The files of a node's deleted volumes. All methods block, and raise `OSError`.

`storage/NAME/` becomes `storage/_deleted.NAME/` by one rename, and `storage-records/` gets its
`TrashEntry`. The directory decides: an entry without one means nothing, and one without an entry is
a deleted volume of an unknown claim. No volume has such a name, so older agents leave it alone.
"""

from __future__ import annotations

import errno
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.mounts import mounted_directory_names
from decube.kit.files import replace_file_durably, sync_directory
from decube.kube.local_volumes import TrashEntry

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from decube.agent.volumes.directories import LocalVolumeDirectoryStore

_PREFIX: Final = "_deleted."
_RUNNING_TIME: Final = "_running-time"


class TrashDirectory:
    """Moves the directories of volumes into the trash, and out of it."""

    def __init__(self, storage: LocalVolumeDirectoryStore) -> None:
        self._storage = storage

    def path(self, name: str) -> Path:
        """Return the directory of a deleted volume."""
        return self._storage.path(_PREFIX + name)

    def names(self) -> set[str]:
        """Return the names of the deleted volumes."""
        paths = self._storage.root.glob(f"{_PREFIX}*")
        return {
            path.name.removeprefix(_PREFIX) for path in paths if self._storage.exists(path.name)
        }

    def read(self, name: str) -> TrashEntry | None:
        """Return the entry of a deleted volume, None if it is missing or unreadable."""
        try:
            content = self._storage.metadata_file(_PREFIX + name).read_bytes()
            entry = msgspec.json.decode(content, type=TrashEntry)
        except FileNotFoundError, msgspec.DecodeError:
            return None
        return msgspec.structs.replace(entry, name=name)

    def save(self, entry: TrashEntry) -> None:
        """Replace the entry of a deleted volume."""
        file = self._storage.metadata_file(_PREFIX + entry.name)
        replace_file_durably(file, msgspec.json.encode(entry))

    def move_in(self, entry: TrashEntry, source: Path | None = None) -> None:
        """Set a volume's directory aside. It replaces an earlier deleted volume of its name."""
        self._storage.require_no_mounts(entry.name)
        self.discard(entry.name)
        with _unless_disk_is_full():
            self.save(entry)
        (source or self._storage.path(entry.name)).rename(self.path(entry.name))
        sync_directory(self._storage.root)
        self._storage.metadata_file(entry.name).unlink(missing_ok=True)
        if self._storage.images.is_image(_PREFIX + entry.name):
            self._storage.images.unmount(_PREFIX + entry.name)

    def size_bytes(self, name: str) -> int:
        """Return the disk space of a deleted volume, as far as it can be read. Never raises."""
        try:
            return self._storage.usage(_PREFIX + name).size_bytes
        except OSError:
            return 0

    def names_in_use(self, names: Iterable[str]) -> set[str]:
        """Return those deleted volumes that a container still mounts."""
        mounted, images = mounted_directory_names(), self._storage.images

        def is_in_use(name: str) -> bool:
            if not images.is_image(_PREFIX + name):
                return _PREFIX + name in mounted
            images.unmount(_PREFIX + name)  # An agent may have been killed before it did that.
            return images.is_in_use(_PREFIX + name)

        return set(filter(is_in_use, names))

    def move_out(self, entry: TrashEntry) -> None:
        """Give a volume its directory and its metadata again."""
        self._storage.save_volume_metadata(entry.name, entry.record)
        self.path(entry.name).rename(self._storage.path(entry.name))
        sync_directory(self._storage.root)
        self._storage.metadata_file(_PREFIX + entry.name).unlink(missing_ok=True)

    def discard(self, name: str) -> None:
        """End a deleted volume. `purge_deleted_volume_directories` then frees its space."""
        self._storage.discard(_PREFIX + name)

    def read_running_time_s(self) -> float:
        """Return the trash's clock as it was last saved. Without it, volumes only stay longer."""
        try:
            content = self._storage.metadata_file(_RUNNING_TIME).read_bytes()
            return msgspec.json.decode(content, type=float)
        except OSError, msgspec.DecodeError:
            return 0.0

    def save_running_time_s(self, time_s: float) -> None:
        """Save the trash's clock."""
        file = self._storage.metadata_file(_RUNNING_TIME)
        replace_file_durably(file, msgspec.json.encode(time_s))


@contextmanager
def _unless_disk_is_full() -> Iterator[None]:
    """Let a volume be deleted on a full disk, since that is how a user frees it."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
