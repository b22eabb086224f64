"""The disk images of a node's volumes, and their snapshots. Methods block, and raise `OSError`.

    storage/NAME -> storage/.images/mounts/ID/volume      the files of a volume
    storage/.images/pool/volumes/ID                       its image, mounted at `mounts/ID`
    storage/.images/pool/snapshots/SNAPSHOT               a clone of an image

The link stands for the volume: the trash and restores rename it as they rename a directory. It
leads nowhere while the image is not mounted, so nothing can take a mount point for an empty volume.
An image never exists without its link, and only `erase` of that link deletes it.

A snapshot is what a power cut would leave just after a `sync`. Its first mount replays the log. So
no file system is ever frozen, and a crash of the agent cannot leave one so.
"""

from __future__ import annotations

import errno
import os
import re
import threading
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.disk_images import extents, loop_devices, xfs
from decube.agent.disk_images.loop_devices import opened
from decube.agent.disk_images.pool import ImagePool
from decube.agent.tree_removal import remove_tree
from decube.kit.disk_reserve import read_disk
from decube.kit.files import sync_directory
from decube.kit.ids import RandomIds
from decube.kit.presence import directory_exists, path_exists

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from decube.agent.disk_images.extents import ByteRange

IMAGES_DIRECTORY: Final = ".images"
SCRATCH_PREFIX: Final = "tmp-"
"""The next agent deletes the snapshots whose names begin with it."""
_TOP: Final = "volume"
"""The directory of an image that pods see. restic gives it this name too."""
_SNAPSHOT_NAME: Final = re.compile(r"[a-z0-9][-.a-z0-9]{0,250}")
_BLOCK_BYTES: Final = 512
_RELEASE_POLLS, _RELEASE_POLL_S = 100, 0.02
_mounting: Final = threading.RLock()
"""Held while something is mounted, unmounted or grown, but not for a snapshot or a copy."""


class SnapshotDifference(NamedTuple):
    """The parts in which the images of two snapshots of one volume differ."""

    overwritten: list[ByteRange]

    def changed_ranges(self, old: int, new: int) -> list[ByteRange]:
        """Return the parts in which an open file of the newer may differ from one of the older."""
        return extents.changed_ranges(old, new, self.overwritten)


class DiskImageStore:
    """The images below an agent's data directory. It has no state of its own."""

    def __init__(self, data: Path) -> None:
        self._storage = data.absolute() / "storage"
        self.root = self._storage / IMAGES_DIRECTORY
        self.pool = ImagePool(self.root)
        self._mounts, self._readers = self.root / "mounts", self.root / "readers"
        self._unfinished = self.root / "unfinished"

    def is_image(self, volume: str | Path) -> bool:
        """Return whether a volume, given by its name or by its link, is a disk image."""
        return bool(self._image_id(volume))

    def has_image(self, volume: str | Path) -> bool:
        """Return False only if the image of a link is certainly lost."""
        return not self.pool.is_readable or path_exists(self.file(volume))

    def file(self, volume: str | Path) -> Path:
        """Return the image of a volume."""
        if not (image_id := self._image_id(volume)):
            raise OSError(errno.ENOTSUP, f"the volume {volume} is no disk image on this node")
        return self.pool.volumes / image_id

    def mount_point(self, volume: str | Path) -> Path:
        """Return the root of a volume's file system, of which pods see only one directory."""
        return self._mounts / self.file(volume).name

    def allocated_bytes(self, volume: str | Path) -> int:
        """Return the disk space of a volume, including what it shares with snapshots and clones."""
        self._mount_pool()
        return self.file(volume).stat().st_blocks * _BLOCK_BYTES

    def create(self, link: Path, limit_bytes: int | None, snapshot: str = "") -> None:
        """Create and mount a volume that is empty, or has the files of a snapshot.

        The link appears when the volume is complete. A clone shares the blocks of its snapshot,
        unless its limit is lower: XFS cannot shrink, so the files are copied then.
        """
        if path_exists(link) or (self.is_image(link) and self.has_image(link)):
            raise FileExistsError(errno.EEXIST, "the volume exists", str(link))
        with _mounting:
            for directory in (self.root, self._mounts, self._unfinished):
                directory.mkdir(mode=0o700, exist_ok=True)
            self._mount_pool()
            self.pool.create()
        unfinished = self._unfinished / RandomIds().uid()
        unfinished.symlink_to(self._mounts / unfinished.name / _TOP)
        try:
            sync_directory(self._unfinished)
            self._fill(unfinished, limit_bytes, snapshot)
            xfs.flush(self.mount_point(unfinished))
            sync_directory(self.pool.volumes)
            unfinished.rename(link)
        except OSError:
            with suppress(OSError):  # The next agent tries again.
                self.erase(unfinished)
            raise
        sync_directory(link.parent)

    def mount(self, volume: str | Path) -> None:
        """Mount a volume unless it is, also anew after its file system has failed."""
        link = self._storage / volume
        with _mounting:
            self._mount_pool()
            if not xfs.is_mounted(target := self.mount_point(link)):
                xfs.remove_mount(target)
                xfs.mount(self.file(link), target)
            if link.readlink() != target / _TOP:  # The data directory was moved.
                (moved := self.root / "moved").unlink(missing_ok=True)
                moved.symlink_to(target / _TOP)
                moved.rename(link)

    def unmount(self, volume: str | Path) -> None:
        """Unmount a volume. Containers keep it until they end."""
        with _mounting:
            xfs.remove_mount(self.mount_point(volume))

    def is_in_use(self, volume: str | Path) -> bool:
        """Return whether a volume is mounted, on the host or in a container."""
        self._mount_pool()
        with _mounting:
            return self.has_image(volume) and loop_devices.is_attached(self.file(volume))

    def grow(self, volume: str | Path, limit_bytes: int | None) -> None:
        """Raise the limit of a mounted volume. Without a limit, it gets the size of the disk."""
        with _mounting:
            self.mount(volume)
            self.pool.grow()
            xfs.grow(self.file(volume), self.mount_point(volume), self._size_for(limit_bytes))

    def erase(self, link: Path) -> None:
        """Delete a volume's image, and then its link. Its snapshots stay."""
        self._mount_pool()
        self.unmount(link)
        self._delete(self.file(link))
        link.unlink()
        self.pool.trim()

    def flush(self, volumes: Iterable[str]) -> None:
        """Write what is cached of volumes, so that a snapshot has little left to write."""
        for volume in volumes:
            if not xfs.is_mounted(self.mount_point(volume)):
                self.mount(volume)
            xfs.flush(self.mount_point(volume))

    def take_snapshots(self, names: Mapping[str, str]) -> None:
        """Take a snapshot of each volume, or of none. `names` are theirs, by volume.

        Each is atomic. They are of one instant if the writers of the volumes are paused.
        """
        self.flush(names)
        targets = {volume: self._snapshot(name) for volume, name in names.items()}
        for target in filter(path_exists, targets.values()):
            raise FileExistsError(errno.EEXIST, f"the snapshot {target.name} exists")
        clones = {volume: self._snapshot(SCRATCH_PREFIX + RandomIds().uid()) for volume in names}
        try:
            for volume, clone in clones.items():
                xfs.clone(self.file(volume), clone)
            for volume, clone in clones.items():
                clone.rename(targets[volume])
            sync_directory(self.pool.snapshots)
        except OSError:
            for file in (*clones.values(), *targets.values()):
                with suppress(OSError):
                    file.unlink()
            raise

    def snapshots(self) -> set[str]:
        """Return the names of all snapshots."""
        self._mount_pool()
        return {file.name for file in _entries(self.pool.snapshots)}

    def delete_snapshot(self, name: str) -> None:
        """Delete a snapshot if it exists. Its readers and clones are not disturbed."""
        self._mount_pool()
        with suppress(FileNotFoundError):
            self._snapshot(name).unlink()
            sync_directory(self.pool.snapshots)

    @contextmanager
    def open_snapshot(self, name: str) -> Iterator[Path]:
        """Mount a snapshot for reading, and yield the top directory of its files."""
        target = self._readers / RandomIds().uid()
        try:
            with _mounting:
                self._mount_pool()
                self._readers.mkdir(mode=0o700, exist_ok=True)
                xfs.mount(self._snapshot(name), target, is_read_only=True)
            yield target / _TOP
        finally:
            xfs.remove_mount(target)

    def compare_snapshots(self, old: str, new: str) -> SnapshotDifference:
        """Compare two snapshots of one volume, which must both be open."""
        with opened(self._snapshot(old)) as before, opened(self._snapshot(new)) as after:
            return SnapshotDifference(extents.changed_ranges(before, after))

    def find_leftovers(self) -> list[Path]:
        """Return what an earlier agent has not finished. It must precede all other calls."""
        self._mount_pool()
        scratch = (f for f in _entries(self.pool.snapshots) if f.name.startswith(SCRATCH_PREFIX))
        return [*_entries(self._readers), *_entries(self._unfinished), *scratch]

    def remove_leftover(self, path: Path) -> None:
        """Remove one result of `find_leftovers`."""
        if path.parent == self._readers:
            xfs.remove_mount(path)
        elif path.parent == self._unfinished:
            self.erase(path)
        else:
            path.unlink(missing_ok=True)

    def unmount_all(self) -> None:
        """Unmount all volumes, snapshots and the pool. No data is lost."""
        with _mounting:
            for target in (*_entries(self._readers), *_entries(self._mounts)):
                xfs.remove_mount(target)
            self.pool.unmount()

    def _mount_pool(self) -> None:
        if not self.pool.is_readable:
            with _mounting:
                if xfs.has_failed(self.pool.directory):
                    self.unmount_all()
                self.pool.mount()

    def _fill(self, link: Path, limit_bytes: int | None, snapshot: str) -> None:
        image, size_bytes = self.file(link), self._size_for(limit_bytes)
        if snapshot and (not limit_bytes or self._snapshot(snapshot).stat().st_size <= size_bytes):
            xfs.clone(self._snapshot(snapshot), image)
            self.grow(link, limit_bytes)
            for other in _entries(self.mount_point(link)):  # A restore may have been running.
                if other.name != _TOP:
                    remove_tree(other)
            return
        xfs.create(image, size_bytes)
        self.mount(link)
        top = self.mount_point(link) / _TOP
        if snapshot:
            with self.open_snapshot(snapshot) as source:
                xfs.run_program("cp", "-a", "--", str(source), str(top), timeout_s=None)
        else:
            top.mkdir()
            top.chmod(0o777)  # Containers run as any user.

    def _delete(self, image: Path) -> None:
        """Free the blocks at once if the loop device lets go; XFS would do it in the background."""
        with suppress(FileNotFoundError):
            for _ in range(_RELEASE_POLLS):
                if not loop_devices.is_attached(image):
                    os.truncate(image, 0)
                    break
                threading.Event().wait(_RELEASE_POLL_S)
            image.unlink()
            sync_directory(image.parent)

    def _size_for(self, limit_bytes: int | None) -> int:
        """Stay within the disk: growth to an absurd limit would write gigabytes of headers."""
        disk_bytes = read_disk(self._storage).total.size_bytes
        return xfs.size_for(min(limit_bytes or disk_bytes, disk_bytes))

    def _image_id(self, volume: str | Path) -> str:
        """Return "" for a directory, and for an administrator's link to one on another disk."""
        try:
            target = (self._storage / volume).readlink()
        except OSError as error:
            if error.errno in (errno.EINVAL, errno.ENOENT, errno.ENOTDIR):
                return ""
            raise
        is_own = target.match(f"{IMAGES_DIRECTORY}/{self._mounts.name}/*/{_TOP}")
        return target.parent.name if is_own else ""

    def _snapshot(self, name: str) -> Path:
        if not _SNAPSHOT_NAME.fullmatch(name):
            raise OSError(errno.EINVAL, f"{name!r} is no name of a snapshot")
        return self.pool.snapshots / name


def _entries(directory: Path) -> list[Path]:
    return list(directory.iterdir()) if directory_exists(directory) else []
