"""Finds what has changed in a directory tree since the previous pass, while pods may write to it.

The sender remembers a digest of each block that it has sent, so the receiver never has to read. A
file is skipped only if its `ctime` proves that it is unchanged. All methods block.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
import time
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.agent.backups.tree_changes import (
    BLOCK_BYTES,
    DEPTH_MAX,
    OPEN_DIRECTORY,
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
    from collections.abc import Generator, Iterator
    from pathlib import Path

_TIMESTAMP_STEP_NS: Final = 2 * 10**9
"""Two writes that are closer together may leave the same `ctime`."""
_ZEROS: Final = bytes(BLOCK_BYTES)


class _SentFile(NamedTuple):
    """`ctime_ns` is None if it proves nothing. `digests` are packed, by their blocks' offsets."""

    inode: int
    ctime_ns: int | None
    digests: bytes


_SentDirectory = dict[bytes, "_SentFile | _SentDirectory | None"]
"""None is an entry that each pass creates anew."""


class TreeSender:
    """The source of one volume. `read_bytes` counts what all passes have read."""

    def __init__(self, top: Path) -> None:
        self._top = top
        self._sent: _SentDirectory = {}
        self._first_names: dict[tuple[int, int], tuple[bytes, ...]] = {}
        self._settled_ns = 0
        self.read_bytes = 0

    def changes(self) -> Generator[Change | None]:
        """Yield one pass, and None for a block without a change. Raises `OSError`."""
        self._first_names = {}
        self._settled_ns = time.time_ns() - _TIMESTAMP_STEP_NS
        top = os.open(self._top, OPEN_DIRECTORY)
        try:
            # A write through `mmap` changes `ctime` only if its page was clean.
            check_libc_result(LIBC.syncfs(top))
            yield from self._directory(top, self._sent, ())
        finally:
            os.close(top)

    def _directory(
        self, directory: int, sent: _SentDirectory, path: tuple[bytes, ...]
    ) -> Iterator[Change | None]:
        if len(path) > DEPTH_MAX:
            raise OSError(errno.ELOOP, f"it has more than {DEPTH_MAX} levels of directories")
        names = set(os.listdir(os.fsencode(path_of(directory))))  # noqa: PTH208 - bytes
        for name in sent.keys() - names:
            del sent[name]
            yield Remove(name)
        for name in sorted(names):
            try:
                # This follows no link, and opens no device or pipe.
                entry = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
            except FileNotFoundError:
                continue  # Only while pods run, so another pass follows.
            try:
                yield from self._entry(entry, sent, (*path, name))
            finally:
                os.close(entry)
        yield Leave(_attributes(directory))

    def _entry(
        self, entry: int, sent: _SentDirectory, path: tuple[bytes, ...]
    ) -> Iterator[Change | None]:
        name, status = path[-1], os.fstat(entry)
        before, first = sent.get(name), path
        if stat.S_ISDIR(status.st_mode):
            if not isinstance(before, dict):
                yield from _remove(sent, name)
                sent[name] = before = {}
            yield Enter(name, is_directory=True)
            yield from self._directory(entry, before, path)
            return
        if status.st_nlink > 1:
            first = self._first_names.setdefault((status.st_dev, status.st_ino), path)
        if first == path and stat.S_ISREG(status.st_mode):
            if not isinstance(before, _SentFile) or before.inode != status.st_ino:
                yield from _remove(sent, name)
                before = _SentFile(status.st_ino, None, msgspec.msgpack.encode({}))
            if before.ctime_ns == status.st_ctime_ns:
                yield None
            else:
                yield Enter(name, is_directory=False)
                sent[name] = yield from self._file(entry, status, before)
            return
        yield from _remove(sent, name)
        sent[name] = None
        if first != path:
            yield HardLink(name, first)
        else:
            target = os.readlink(b"", dir_fd=entry) if stat.S_ISLNK(status.st_mode) else b""
            yield Special(name, _attributes(entry), target, status.st_rdev)

    def _file(
        self, entry: int, status: os.stat_result, before: _SentFile
    ) -> Generator[Change | None, None, _SentFile]:
        old, new = msgspec.msgpack.decode(before.digests, type=dict[int, bytes]), {}
        size = status.st_size
        file = os.open(path_of(entry), os.O_RDONLY | os.O_CLOEXEC)
        try:
            for offset in _offsets_with_data(file, size):
                length = min(BLOCK_BYTES, size - offset)
                data = os.pread(file, length, offset).ljust(length, b"\0")  # if it has shrunk
                self.read_bytes += length
                if data != _ZEROS[:length]:
                    new[offset] = hashlib.sha256(data).digest()[:16]
                is_changed = offset in new and new[offset] != old.get(offset)
                yield Write(offset, data) if is_changed else None
        finally:
            os.close(file)
        for offset in old.keys() - new.keys():
            if offset < size:
                yield Write(offset, _ZEROS[: size - offset])
        yield Leave(_attributes(entry), size)
        ctime_ns = status.st_ctime_ns if status.st_ctime_ns < self._settled_ns else None
        return _SentFile(status.st_ino, ctime_ns, msgspec.msgpack.encode(new))


def _remove(sent: _SentDirectory, name: bytes) -> Iterator[Change]:
    if name in sent:
        del sent[name]
        yield Remove(name)


def _offsets_with_data(file: int, size: int) -> Iterator[int]:
    """Yield the offsets of the blocks that are not entirely in a hole."""
    offset = 0
    while offset < size:
        try:
            offset = os.lseek(file, offset, os.SEEK_DATA) // BLOCK_BYTES * BLOCK_BYTES
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return
        if offset < size:
            yield offset
        offset += BLOCK_BYTES


def _attributes(descriptor: int) -> Attributes:
    status, path, extended = os.fstat(descriptor), path_of(descriptor), {}
    for name in extended_attribute_names(path):
        try:
            extended[os.fsencode(name)] = os.getxattr(path, name)
        except OSError as error:
            if error.errno != errno.ENODATA:  # It was just removed.
                raise
    return Attributes(status.st_uid, status.st_gid, status.st_mode, status.st_mtime_ns, extended)
