"""Finds what has changed in a directory tree since the previous pass, while pods may write to it.

A file is skipped only if its `ctime` proves that it is unchanged. All methods block.
"""

from __future__ import annotations

import errno
import os
import stat
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, NamedTuple

from decube.agent.backups.tree_changes import (
    DEPTH_MAX,
    OPEN_ENTRY,
    Change,
    Enter,
    HardLink,
    Leave,
    Remove,
    Special,
    path_of,
    read_attributes,
)

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator


class SentFile(NamedTuple):
    """`ctime_ns` is None if it proves nothing. `digests` are packed, by their blocks' offsets."""

    inode: int
    ctime_ns: int | None
    digests: bytes


SentDirectory = dict[bytes, "SentFile | SentDirectory | None"]
"""None is an entry that each pass creates anew."""


class TreeWalker(ABC):
    """The names, links and attributes of a tree. A subclass transfers the content of files."""

    def __init__(self) -> None:
        self._sent: SentDirectory = {}
        self._first_names: dict[tuple[int, int], tuple[bytes, ...]] = {}
        self._file_path: tuple[bytes, ...] = ()
        """Of the file that `_file` has got."""

    @abstractmethod
    def _file(
        self, entry: int, status: os.stat_result, before: SentFile
    ) -> Generator[Change | None, None, SentFile]:
        """Transfer the file that was just entered, and leave it."""

    def _walk(self, top: int) -> Generator[Change | None]:
        self._first_names = {}
        yield from self._directory(top, self._sent, ())

    def _directory(
        self, directory: int, sent: SentDirectory, path: tuple[bytes, ...]
    ) -> Iterator[Change | None]:
        if len(path) > DEPTH_MAX:
            raise OSError(errno.ELOOP, f"it has more than {DEPTH_MAX} levels of directories")
        names = set(os.listdir(os.fsencode(path_of(directory))))  # noqa: PTH208 - bytes
        for name in sent.keys() - names:
            del sent[name]
            yield Remove(name)
        for name in sorted(names):
            try:
                if _is_proven(directory, name, sent.get(name)):
                    yield None
                    continue
                entry = os.open(name, OPEN_ENTRY, dir_fd=directory)
            except FileNotFoundError:
                continue  # Only while pods run, so another pass follows.
            try:
                yield from self._entry(entry, sent, (*path, name))
            finally:
                os.close(entry)
        yield Leave(read_attributes(directory))

    def _entry(
        self, entry: int, sent: SentDirectory, path: tuple[bytes, ...]
    ) -> Iterator[Change | None]:
        name, status = path[-1], os.fstat(entry)
        before, first = sent.get(name), path
        if stat.S_ISDIR(status.st_mode):
            if not isinstance(before, dict):
                yield from forget(sent, name)
                sent[name] = before = {}
            yield Enter(name, is_directory=True)
            yield from self._directory(entry, before, path)
            return
        if status.st_nlink > 1:
            first = self._first_names.setdefault((status.st_dev, status.st_ino), path)
        if first == path and stat.S_ISREG(status.st_mode):
            if not isinstance(before, SentFile) or before.inode != status.st_ino:
                yield from forget(sent, name)
                sent[name] = before = SentFile(status.st_ino, None, b"")
            if before.ctime_ns == status.st_ctime_ns:
                yield None
            else:
                yield Enter(name, is_directory=False)
                self._file_path = path
                sent[name] = yield from self._file(entry, status, before)
            return
        yield from forget(sent, name)
        sent[name] = None
        if first != path:
            yield HardLink(name, first)
        else:
            target = os.readlink(b"", dir_fd=entry) if stat.S_ISLNK(status.st_mode) else b""
            yield Special(name, read_attributes(entry), target, status.st_rdev)


def _is_proven(directory: int, name: bytes, before: SentFile | SentDirectory | None) -> bool:
    """Recognize most unchanged files with one system call, for which pods may be waiting."""
    if not isinstance(before, SentFile) or before.ctime_ns is None:
        return False
    status = os.lstat(name, dir_fd=directory)
    return (status.st_ino, status.st_ctime_ns, status.st_nlink) == (*before[:2], 1)


def forget(sent: SentDirectory, name: bytes) -> Iterator[Change]:
    """Remove an entry from the copy, if that has it."""
    if name in sent:
        del sent[name]
        yield Remove(name)
