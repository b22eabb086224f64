"""Puts the files of a directory into a volume, so that a crash leaves all of them or none.

They are renamed or copied into a subdirectory of the volume, which gets the name `.decube-ready`
when it is whole. `finish` then moves its entries up. The volume's own directory is never replaced,
because it can be a mount point. All functions block, and raise `OSError` and `NoSpace`.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.backups.tree_sender import TreeSender
from decube.agent.host_stats import disk_usage
from decube.agent.unnamed_volumes.sources import OPEN_DIRECTORY
from decube.kit.disk_reserve import require_space

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.agent.unnamed_volumes.sources import Source

_PARTIAL, _READY = ".decube-partial", ".decube-ready"
_NO_FILES: Final = frozenset({_PARTIAL, "lost+found"})


def needs_files(volume: Path) -> bool:
    """Return whether a volume is empty, or was interrupted while it got its files."""
    names = {path.name for path in volume.iterdir()}
    return names <= _NO_FILES or _READY in names


def require_space_for(source: Source, volume: Path, path: str) -> None:
    """Raise unless a source can be read, and renamed or copied into a volume."""
    with source.opened() as directory:
        if directory and not (source.is_disposable and _device(directory) == _device(volume)):
            require_space(volume, f"the copy of {path}", *disk_usage(directory))


def fill(source: Source, volume: Path, path: str, pod_uid: str) -> None:
    """Give an empty volume an image's files. It keeps an owner that a service has given it."""
    before = volume.stat()
    commit(source, volume, path, pod_uid)
    finish(volume)
    if before.st_uid != os.geteuid():
        with suppress(PermissionError):
            os.chown(volume, before.st_uid, before.st_gid)
            volume.chmod(stat.S_IMODE(before.st_mode))


def commit(source: Source, volume: Path, path: str, pod_uid: str) -> None:
    """Bring all files into the volume. Beside other files, they stay in a directory of the pod."""
    with _opened(volume.resolve()) as top, source.opened() as directory:
        names = set(os.listdir(top))  # noqa: PTH208 - a descriptor
        name = _READY if names <= _NO_FILES else f"files-of-{pod_uid}"
        if directory is None or not names.isdisjoint({_READY, name}):
            return
        with suppress(FileNotFoundError):
            shutil.rmtree(_PARTIAL, dir_fd=top)
        if not (source.is_disposable and _rename(source.top, name, top)):
            require_space(volume, f"the copy of {path}", *disk_usage(directory))
            os.mkdir(_PARTIAL, 0o700, dir_fd=top)
            with _opened(_PARTIAL, top) as partial:
                _copy(directory, Path(f"/proc/self/fd/{partial}"))
            os.rename(_PARTIAL, name, src_dir_fd=top, dst_dir_fd=top)
        os.fsync(top)


def finish(volume: Path) -> None:
    """Move committed files to the top of a volume, which gets the owner of their directory."""
    with ExitStack() as stack:
        top = stack.enter_context(_opened(volume.resolve()))
        try:
            ready = stack.enter_context(_opened(_READY, top))
        except FileNotFoundError:
            return
        for name in os.listdir(ready):  # noqa: PTH208 - a descriptor
            os.rename(name, name, src_dir_fd=ready, dst_dir_fd=top)
        status = os.fstat(ready)
        with suppress(PermissionError):  # An NFS server can deny it even to root.
            os.fchown(top, status.st_uid, status.st_gid)
            os.fchmod(top, stat.S_IMODE(status.st_mode))
        os.fsync(top)
        os.rmdir(_READY, dir_fd=top)
        os.fsync(top)


def _rename(directory: Path, name: str, top: int) -> bool:
    """Return False if the volume is on another file system."""
    try:
        os.rename(directory, name, dst_dir_fd=top)
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.EBUSY):
            raise
        return False
    return True


def _copy(source: Path, target: Path) -> None:
    with closing(TreeReceiver(target)) as receiver:
        receiver.begin_pass()
        with closing(TreeSender(source).changes()) as changes:
            receiver.apply(change for change in changes if change is not None)
        receiver.end_pass()


def _device(path: Path) -> int:
    return path.stat().st_dev


@contextmanager
def _opened(name: Path | str, directory: int | None = None) -> Iterator[int]:
    descriptor = os.open(name, OPEN_DIRECTORY, dir_fd=directory)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
