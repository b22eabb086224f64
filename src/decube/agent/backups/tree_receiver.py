"""Applies the changes of a `TreeWalker` to a directory that no pod can reach.

The other node is not trusted: no change leads outside the directory. All methods block, and raise
`OSError`.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

from decube.agent.backups.tree_changes import (
    DEPTH_MAX,
    OPEN_DIRECTORY,
    OPEN_ENTRY,
    Attributes,
    Change,
    Enter,
    HardLink,
    Leave,
    Remove,
    Special,
    Write,
    extended_attribute_names,
    path_of,
)
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path


class TreeReceiver:
    """The copy of one volume, in the empty directory `top`."""

    def __init__(self, top: Path) -> None:
        self._top = os.open(top, OPEN_DIRECTORY)
        self._open: list[int] = []
        """The directories down to the current one, and then its open file."""

    @property
    def current(self) -> int:
        """The file or directory that was entered last."""
        return self._open[-1]

    def begin_pass(self) -> None:
        """Start at the top."""
        self._open.append(os.dup(self._top))

    def apply(self, changes: Iterable[Change]) -> None:
        """Apply the next changes of the pass."""
        for change in changes:
            if not 0 < len(self._open) <= DEPTH_MAX + 2:
                raise OSError(errno.EPROTO, "a change is outside the volume")
            current = self._open[-1]
            match change:
                case Enter(name, is_directory):
                    self._open.append(_enter(current, _checked(name), is_directory=is_directory))
                case Write(offset, data):
                    write_all(current, offset, data)
                case Leave(attributes, size):
                    if size is not None:
                        os.ftruncate(current, size)
                    _set_attributes(current, attributes)
                    os.close(self._open.pop())
                case Remove(name):
                    _remove(current, _checked(name))
                case Special():
                    _create_special(current, change)
                case HardLink():
                    self._link(current, change)

    def end_pass(self) -> None:
        """Require a complete pass, and make it durable."""
        if self._open:
            raise OSError(errno.EPROTO, "the copy is incomplete")
        check_libc_result(LIBC.syncfs(self._top))

    def close(self) -> None:
        """Close all files."""
        while self._open:
            os.close(self._open.pop())
        os.close(self._top)

    def _link(self, current: int, link: HardLink) -> None:
        *parents, name = map(_checked, link.path or (b"",))
        with ExitStack() as stack:
            directory = self._top
            for parent in parents:
                directory = os.open(parent, OPEN_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
                stack.callback(os.close, directory)
            new = _checked(link.name)
            os.link(name, new, src_dir_fd=directory, dst_dir_fd=current, follow_symlinks=False)


def _checked(name: bytes) -> bytes:
    if name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
        raise OSError(errno.EPROTO, "a change is outside the volume")
    return name


def _enter(directory: int, name: bytes, *, is_directory: bool) -> int:
    if is_directory:
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=directory)
        return os.open(name, OPEN_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
    with suppress(FileNotFoundError):
        if not stat.S_ISREG(os.lstat(name, dir_fd=directory).st_mode):
            raise OSError(errno.EPROTO, "a change writes to a link or a device")
    return os.open(name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600, dir_fd=directory)


def write_all(file: int, offset: int, data: bytes | memoryview) -> None:
    """Write at an offset, also if that takes several calls."""
    while data:
        written = os.pwrite(file, data, offset)
        offset, data = offset + written, data[written:]


def _remove(directory: int, name: bytes) -> None:
    try:
        os.unlink(name, dir_fd=directory)
    except IsADirectoryError:
        shutil.rmtree(os.fsdecode(name), dir_fd=directory)


def _create_special(directory: int, special: Special) -> None:
    name, mode = _checked(special.name), special.attributes.mode
    if stat.S_ISLNK(mode):
        os.symlink(special.target, name, dir_fd=directory)
    else:
        os.mknod(name, mode, special.device, dir_fd=directory)
    entry = os.open(name, OPEN_ENTRY, dir_fd=directory)
    try:
        _set_attributes(entry, special.attributes)
    finally:
        os.close(entry)


def _set_attributes(descriptor: int, attributes: Attributes) -> None:
    """Set the owner first: its change clears capabilities and the set-user-ID bit."""
    path = path_of(descriptor)
    os.chown(path, attributes.uid, attributes.gid)
    for name in extended_attribute_names(path):  # also an ACL that it has inherited here
        if os.fsencode(name) not in attributes.extended:
            os.removexattr(path, name)
    for key, value in attributes.extended.items():
        os.setxattr(path, key, value)
    if not stat.S_ISLNK(attributes.mode):
        os.chmod(path, stat.S_IMODE(attributes.mode))  # noqa: PTH101 - like the calls around it
    os.utime(path, ns=(attributes.mtime_ns, attributes.mtime_ns))
