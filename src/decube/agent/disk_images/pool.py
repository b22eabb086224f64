"""The directory in which a node keeps its disk images. All methods block, and raise `OSError`.

It must have reflinks. On a host with XFS it is a plain directory. Elsewhere it is one more XFS file
system, in a sparse file that is a little larger than the disk, so only the disk limits it.
"""

from __future__ import annotations

import errno
import fcntl
import os
from typing import TYPE_CHECKING

from decube.agent.disk_images import xfs
from decube.agent.disk_images.loop_devices import opened
from decube.agent.mounts import filesystem_type
from decube.kit.disk_reserve import read_disk
from decube.kit.files import sync_directory
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path


class ImagePool:
    """Has the images of volumes in `volumes`, and their snapshots in `snapshots`."""

    def __init__(self, root: Path) -> None:
        self._root, self.file, self.directory = root, root / "pool.xfs", root / "pool"
        self.volumes, self.snapshots = self.directory / "volumes", self.directory / "snapshots"

    @property
    def is_readable(self) -> bool:
        """Whether `directory` shows all images, so that one which it lacks does not exist."""
        return xfs.is_mounted(self.directory) or not path_exists(self.file)

    def create(self) -> None:
        """Create and mount the pool, unless it exists."""
        if not path_exists(self.file) and not path_exists(self.volumes):
            self.directory.mkdir(mode=0o700, exist_ok=True)
            if not _is_xfs_with_reflinks(self.directory):
                unfinished = self.file.with_suffix(".new")
                unfinished.unlink(missing_ok=True)
                xfs.create(unfinished, self._size_bytes())
                unfinished.rename(self.file)
            sync_directory(self._root)
        self.mount()
        for directory in (self.snapshots, self.volumes):
            directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self.directory)

    def mount(self) -> None:
        """Mount the pool if it is a file. One that has failed needs all its images unmounted."""
        if not self.is_readable:
            xfs.remove_mount(self.directory)
            xfs.mount(self.file, self.directory)

    def grow(self) -> None:
        """Follow a disk that was enlarged."""
        if xfs.is_mounted(self.directory):
            xfs.grow(self.file, self.directory, self._size_bytes())

    def trim(self) -> None:
        """Give the space of deleted images and blocks back to the disk."""
        if xfs.is_mounted(self.directory):
            xfs.trim(self.file, self.directory)

    def unmount(self) -> None:
        """Unmount the pool if it is a file."""
        if path_exists(self.file):
            xfs.remove_mount(self.directory)

    def _size_bytes(self) -> int:
        return xfs.size_for(read_disk(self._root).total.size_bytes * 11 // 10)


def _is_xfs_with_reflinks(directory: Path) -> bool:
    """Other file systems have reflinks too, but no map of extents that is as cheap and exact."""
    if filesystem_type(directory) != "xfs":
        return False
    flags = os.O_TMPFILE | os.O_RDWR
    with opened(directory, flags) as first, opened(directory, flags) as second:
        try:
            fcntl.ioctl(second, fcntl.FICLONE, first)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            return False
    return True
