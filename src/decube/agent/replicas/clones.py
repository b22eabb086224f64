"""Reflinks without names, which keep large files as they are while their pods continue.

A clone shortens the pause. It is kept until the file's next change, because the two clones then
tell which parts to read. All methods block.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.backups.file_copy import clone_file
from decube.agent.disk_images.extents import changed_ranges

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.backups.tree_survey import TreePath
    from decube.agent.disk_images.extents import ByteRange

_FILE_BYTES_MIN: Final = 4 << 20
"""A smaller file is read sooner than it is cloned."""
_CLONES_MAX: Final = 200
"""Each is an open file."""
_FREE_SHARE_MIN: Final = 0.1
"""While a file has a clone, even overwriting it takes space."""
_BYTES_PER_ROUND_MAX: Final = 4 << 30
"""No pod writes more between two rounds."""


class _Kept(NamedTuple):
    clone: int
    digests: bytes
    size_bytes: int


class Clones:
    """The clones of one volume's files."""

    def __init__(self) -> None:
        self._pending: set[int] = set()
        self._kept: dict[TreePath, _Kept] = {}
        self._is_possible = True

    def create(self, top: int, file: int, size: int) -> int | None:
        """Return a clone of a file below `top`, or None if the file itself has to be read."""
        if size < _FILE_BYTES_MIN or not self._is_possible or len(self._pending) >= _CLONES_MAX:
            return None
        if len(self._pending) + len(self._kept) >= _CLONES_MAX:
            self._drop(next(iter(self._kept)))
        with suppress(OSError):
            clone = os.open(".", os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC, 0o600, dir_fd=top)
            self._pending.add(clone)
            if clone_file(file, clone):
                return clone
        self._is_possible = False
        return None

    def find_changes(self, path: TreePath, clone: int, digests: bytes) -> list[ByteRange] | None:
        """Return where a clone may differ from the content with these digests; None if unknown."""
        if (kept := self._kept.get(path)) and kept.digests == digests:
            with suppress(OSError):
                if os.fstat(kept.clone).st_dev == os.fstat(clone).st_dev:
                    return changed_ranges(kept.clone, clone)
        return None

    def keep(self, path: TreePath, clone: int, digests: bytes) -> None:
        """Keep a clone that was read, instead of the previous one, if the volume has room for it.

        Pods must be able to rewrite all files that have a clone, beside their other writes.
        """
        self._drop(path)
        self._pending.remove(clone)
        self._kept[path] = _Kept(clone, digests, os.fstat(clone).st_size)
        disk, kept_bytes = os.fstatvfs(clone), sum(kept.size_bytes for kept in self._kept.values())
        if disk.f_bavail * disk.f_frsize < min(2 * kept_bytes, _BYTES_PER_ROUND_MAX):
            self._drop(path)

    def begin_pass(self, top: int, exists: Callable[[TreePath], bool]) -> None:
        """Free the space of deleted files, and that of all clones if little is left."""
        disk = os.fstatvfs(top)
        self._is_possible = disk.f_bavail > _FREE_SHARE_MIN * disk.f_blocks
        for path in list(self._kept):
            if not (self._is_possible and exists(path)):
                self._drop(path)
        while self._pending:
            os.close(self._pending.pop())

    def close(self) -> None:
        """Delete all clones. New ones can follow."""
        for path in list(self._kept):
            self._drop(path)
        while self._pending:
            os.close(self._pending.pop())

    def _drop(self, path: TreePath) -> None:
        if kept := self._kept.pop(path, None):
            os.close(kept.clone)
