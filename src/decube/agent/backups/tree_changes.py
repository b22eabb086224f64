"""The changes that make one directory tree like another, in depth-first order.

They name entries of the current directory, never paths. So neither side follows a link, whatever a
pod does to the source meanwhile.
"""

from __future__ import annotations

import errno
import os
from typing import Final

import msgspec

BLOCK_BYTES: Final = 128 << 10
DEPTH_MAX: Final = 200
OPEN_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
OPEN_ENTRY: Final = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
"""This follows no link, and opens no device or pipe."""
_LABEL: Final = "security.selinux"
"""It belongs to the node, whose runtime sets it for each pod."""


class Attributes(msgspec.Struct, frozen=True, array_like=True):
    """The metadata of a file. `mode` includes its type."""

    uid: int
    gid: int
    mode: int
    mtime_ns: int
    extended: dict[bytes, bytes]


class _Change(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class Enter(_Change, frozen=True):
    """Opens a directory or a regular file, which is created if it is missing."""

    name: bytes
    is_directory: bool


class Write(_Change, frozen=True):
    """Writes into the open file."""

    offset: int
    data: bytes


class Leave(_Change, frozen=True):
    """Closes the open file with this size, or the current directory."""

    attributes: Attributes
    size: int | None = None


class Remove(_Change, frozen=True):
    """Removes an entry with all below it."""

    name: bytes


class Special(_Change, frozen=True):
    """Creates a symbolic link to `target`, a pipe, a socket or a device."""

    name: bytes
    attributes: Attributes
    target: bytes
    device: int


class HardLink(_Change, frozen=True):
    """Creates another name for the file at `path`, which starts at the top."""

    name: bytes
    path: tuple[bytes, ...]


Change = Enter | Write | Leave | Remove | Special | HardLink


def path_of(descriptor: int) -> str:
    """Return a path that leads to an open file itself, also if that is a symbolic link."""
    return f"/proc/self/fd/{descriptor}"


def extended_attribute_names(path: str) -> list[str]:
    """Return the names of the extended attributes that move with a file. Raises `OSError`."""
    try:
        return [name for name in os.listxattr(path) if name != _LABEL]
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


def read_attributes(descriptor: int) -> Attributes:
    """Return the metadata of an open entry. Raises `OSError`."""
    status, path, extended = os.fstat(descriptor), path_of(descriptor), {}
    for name in extended_attribute_names(path):
        try:
            extended[os.fsencode(name)] = os.getxattr(path, name)
        except OSError as error:
            if error.errno != errno.ENODATA:  # It was just removed.
                raise
    return Attributes(status.st_uid, status.st_gid, status.st_mode, status.st_mtime_ns, extended)


def find_data(file: int, offset: int, end: int) -> int:
    """Return the first offset from `offset` on that is not in a hole, at most `end`."""
    try:
        return min(os.lseek(file, offset, os.SEEK_DATA), end)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return end
