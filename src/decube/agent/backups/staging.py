"""Restored files wait in a directory that no pod can mount, and move into place by renames.

`storage/.restoring/VOLUME/volume` becomes `storage/VOLUME`. A file lists the volumes that move
together, so that the next agent completes the renames before it starts a pod. For a disk image,
that is the link of a new one. Single files for an existing image wait inside it, so that they too
move by a rename; `storage/.restoring/VOLUME` then is a link.
All functions block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.disk_images.store import DiskImageStore
from decube.agent.disk_images.support import find_obstacle
from decube.agent.tree_removal import remove_tree
from decube.backups.repositories import VOLUME_DIRECTORY
from decube.kit.files import replace_file_durably, sync_directory
from decube.kit.presence import directory_exists, path_exists
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.backups.types import Owner
    from decube.kube.volume_kinds import ImageSpec

_RESTORING: Final = ".restoring"
_COMMIT_SUFFIX: Final = ".commit"
_OPEN_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class Staging:
    """The directories of the restores of a node, on the file system of its volumes."""

    def __init__(self, storage: Path) -> None:
        self._storage = storage
        self._root = storage / _RESTORING
        self._images = DiskImageStore(storage.parent)

    def create(self, volume: str, image: ImageSpec | None = None) -> Path:
        """Return the directory for restic's output, of which `volume` becomes the new volume."""
        self.discard([volume])
        self._root.mkdir(mode=0o700, exist_ok=True)
        (self._root / volume).mkdir(mode=0o700)
        if image is None or find_obstacle():
            return self._root / volume
        self._images.create(self._files(volume), image.limit_bytes)
        return self._images.mount_point(self._files(volume))

    def create_for_paths(self, volume: str) -> Path:
        """Return an empty directory for restic's output, on the file system of a volume."""
        if not self._images.is_image(volume):
            return self.create(volume)
        self.discard([volume])
        self._root.mkdir(mode=0o700, exist_ok=True)
        self._images.mount(volume)
        inside = self._images.mount_point(volume) / _RESTORING
        (self._root / volume).symlink_to(inside)
        inside.mkdir(mode=0o700, exist_ok=True)
        return inside

    def finish(self, volume: str, owner: Owner | None) -> None:
        """Give the top directory its owner, and make all files durable."""
        with suppress(FileExistsError):  # restic creates nothing if no path matches.
            self._files(volume).mkdir()
        top = self._files(volume)
        descriptor = os.open(top.readlink() if self._images.is_image(top) else top, _OPEN_DIRECTORY)
        try:
            if owner is not None:
                os.fchown(descriptor, owner.uid, owner.gid)
                os.fchmod(descriptor, owner.mode)
            check_libc_result(LIBC.syncfs(descriptor))
        finally:
            os.close(descriptor)

    def replace_volumes(self, volumes: list[str]) -> None:
        """Move whole volumes into place. `discard` deletes their previous files."""
        if volumes:
            commit = self._root / f"_{volumes[0][:200]}{_COMMIT_SUFFIX}"
            replace_file_durably(commit, "\n".join(volumes).encode())
            self._complete(commit)

    def previous_files(self, volume: str) -> Path:
        """Return where the files of a replaced volume are until `discard`."""
        return self._root / volume / "previous"

    def check_paths(self, volume: str, paths: Mapping[str, str], *, overwrite: bool) -> None:
        """Raise unless the snapshot has all paths, and they can be moved."""
        for source, target in paths.items():
            with ExitStack() as stack:
                if not _exists(stack, self._files(volume), source):
                    message = f"the backup has no {source}; a path begins at the volume's top"
                    raise OSError(errno.ENOENT, message)
                if not overwrite and _exists(stack, self._storage / volume, target):
                    raise OSError(errno.EEXIST, f"{target} exists: use --to-path or --overwrite")

    def move_paths(self, volume: str, paths: Mapping[str, str]) -> None:
        """Move files and directories into a volume that pods may use. No link is followed."""
        for number, (source, target) in enumerate(paths.items()):
            with ExitStack() as stack:
                *parents, name = source.split("/")
                origins = _open_directories(stack, self._files(volume), parents)
                *new_parents, new_name = target.split("/")
                like = origins if parents == new_parents else origins[-1:] * (len(new_parents) + 1)
                folder = _open_directories(stack, self._storage / volume, new_parents, like)[-1]
                with suppress(FileNotFoundError):
                    os.rename(new_name, self._root / volume / str(number), src_dir_fd=folder)
                os.rename(name, new_name, src_dir_fd=origins[-1], dst_dir_fd=folder)
                os.fsync(folder)

    def discard(self, volumes: Iterable[str]) -> None:
        """Delete what is left of restores, unless its renames are not complete."""
        commits = self._root.glob(f"_*{_COMMIT_SUFFIX}")
        committed = {volume for commit in commits for volume in commit.read_text().split()}
        for volume in set(volumes) - committed:
            with suppress(FileNotFoundError):
                self._remove(volume)

    def recover(self) -> list[str]:
        """Complete the renames of a killed agent, and return what it has left to `discard`."""
        for commit in self._root.glob(f"_*{_COMMIT_SUFFIX}"):
            self._complete(commit)
        return [
            path.name
            for path in self._root.glob("*")
            if path.is_symlink() or directory_exists(path)
        ]

    def _remove(self, volume: str) -> None:
        entry = self._root / volume
        if entry.is_symlink():
            if self._images.is_image(volume):
                self._images.mount(volume)
                remove_tree(self._images.mount_point(volume) / _RESTORING, ignore_errors=True)
            entry.unlink()
            return
        for link in filter(
            self._images.is_image, (self._files(volume), self.previous_files(volume))
        ):
            self._images.erase(link)
        remove_tree(entry)

    def _complete(self, commit: Path) -> None:
        for volume in commit.read_text().split():
            if self._images.is_image(self._files(volume)) or path_exists(self._files(volume)):
                with suppress(FileNotFoundError):
                    (self._storage / volume).rename(self.previous_files(volume))
                self._files(volume).rename(self._storage / volume)
        sync_directory(self._storage)
        commit.unlink()
        sync_directory(self._root)

    def _files(self, volume: str) -> Path:
        return self._root / volume / VOLUME_DIRECTORY


def _exists(stack: ExitStack, root: Path, path: str) -> bool:
    *parents, name = path.split("/")
    try:
        os.lstat(name, dir_fd=_open_directories(stack, root, parents)[-1])
    except FileNotFoundError:
        return False
    return True


def _open_directories(
    stack: ExitStack, root: Path, names: list[str], like: list[int] | None = None
) -> list[int]:
    """Open a directory and those on a path below it. Missing ones are created `like` others."""
    opened = [os.open(root.resolve(), _OPEN_DIRECTORY)]
    stack.callback(os.close, opened[0])
    for depth, name in enumerate(names, 1):
        model = None
        if like is not None:
            with suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=opened[-1])
                model = os.fstat(like[depth])
        try:
            opened.append(os.open(name, _OPEN_DIRECTORY, dir_fd=opened[-1]))
        except NotADirectoryError as error:
            path = Path(*names[:depth])
            raise OSError(errno.ENOTDIR, f"{path} is a file or a link, not a directory") from error
        stack.callback(os.close, opened[-1])
        if model is not None:
            os.fchown(opened[-1], model.st_uid, model.st_gid)
            os.fchmod(opened[-1], model.st_mode & 0o7777)
    return opened
