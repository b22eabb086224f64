"""Measures a directory tree that pods may write to, and finds its parts that nobody writes.

It follows no link. All functions block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import heapq
import os
import stat
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.backups.settling import settle
from decube.agent.backups.tree_changes import DEPTH_MAX, OPEN_ENTRY, path_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.agent.backups.settling import Horizon

TreePath = tuple[bytes, ...]
_PARTS_MAX: Final = 500
"""Each becomes a mount."""
_PART_WEIGHT_MIN: Final = 1 << 20
_FILE_WEIGHT: Final = 64 << 10
"""Creating a file takes about as long as copying this many bytes."""
_PATH_BYTES_MAX: Final = 2000
_BLOCK_BYTES: Final = 512


class Part(NamedTuple):
    """A settled file, or a directory in which all is settled. The top has an empty path."""

    path: TreePath
    inode: int
    size_bytes: int
    files: int

    @property
    def weight(self) -> int:
        """The effort of copying it, in bytes."""
        return self.size_bytes + self.files * _FILE_WEIGHT


@dataclass
class Survey:
    """What a tree occupies, its latest `ctime`, and its largest settled parts."""

    size_bytes: int = 0
    files: int = 0
    changed_ns: int = 0
    is_settled: bool = True
    has_hard_links: bool = False
    parts: list[Part] = field(default_factory=list)

    def add(self, other: Survey) -> None:
        """Include an entry."""
        self.size_bytes += other.size_bytes
        self.files += other.files
        self.changed_ns = max(self.changed_ns, other.changed_ns)
        self.is_settled &= other.is_settled
        self.has_hard_links |= other.has_hard_links
        self.parts += other.parts


def survey_tree(top: int, horizon: Horizon, check: Callable[[], None]) -> Survey:
    """Walk a tree, and `settle` its settled files. `check` raises to stop that."""
    survey = _Surveyor(horizon, check, settles=True).visit(top, ())
    survey.parts = heapq.nlargest(_PARTS_MAX, survey.parts, key=lambda part: part.weight)
    return survey


def is_unchanged(top: int, part: Part, horizon: Horizon, check: Callable[[], None]) -> bool:
    """Return whether a part that `survey_tree` has found with this horizon is still as it was."""
    try:
        with open_below(top, part.path) as entry:
            is_same = os.fstat(entry).st_ino == part.inode
            return is_same and _Surveyor(horizon, check, settles=False).visit(entry, ()).is_settled
    except FileNotFoundError, NotADirectoryError:
        return False


@contextmanager
def open_below(top: int, path: TreePath) -> Iterator[int]:
    """Open an entry of any type with `O_PATH`."""
    entry = os.dup(top)
    try:
        for name in path:
            parent, entry = entry, os.open(name, OPEN_ENTRY, dir_fd=entry)
            os.close(parent)
        yield entry
    finally:
        os.close(entry)


class _Surveyor:
    def __init__(self, horizon: Horizon, check: Callable[[], None], *, settles: bool) -> None:
        self._horizon, self._check, self._settles = horizon, check, settles
        self._linked_inodes: set[int] = set()

    def visit(self, entry: int, path: TreePath) -> Survey:
        self._check()
        survey, status = Survey(), os.fstat(entry)
        if is_directory := stat.S_ISDIR(status.st_mode):
            self._visit_entries(entry, path, survey)
            status = os.fstat(entry)  # An entry may have left before its visit.
        is_linked = status.st_nlink > 1 and not is_directory
        size_bytes = 0 if status.st_ino in self._linked_inodes else status.st_blocks * _BLOCK_BYTES
        if is_linked:
            self._linked_inodes.add(status.st_ino)
        is_settled, is_file = self._horizon.is_settled(status), stat.S_ISREG(status.st_mode)
        survey.add(Survey(size_bytes, 1, status.st_ctime_ns, is_settled, is_linked))
        if is_settled and is_file and self._settles:
            file = os.open(path_of(entry), os.O_RDONLY | os.O_CLOEXEC)
            try:
                settle(file, status)
            finally:
                os.close(file)
        if survey.is_settled and (is_directory or is_file):
            part = Part(path, status.st_ino, survey.size_bytes, survey.files)
            # A hard link between a part and the rest would become two files.
            if not path or (not survey.has_hard_links and _is_worth_a_mount(part)):
                survey.parts = [part]
        return survey

    def _visit_entries(self, directory: int, path: TreePath, survey: Survey) -> None:
        if len(path) > DEPTH_MAX:
            raise OSError(errno.ELOOP, f"it has more than {DEPTH_MAX} levels of directories")
        for name in os.listdir(os.fsencode(path_of(directory))):  # noqa: PTH208 - bytes
            try:
                entry = os.open(name, OPEN_ENTRY, dir_fd=directory)
            except FileNotFoundError:
                continue
            try:
                survey.add(self.visit(entry, (*path, name)))
            finally:
                os.close(entry)


def _is_worth_a_mount(part: Part) -> bool:
    return part.weight >= _PART_WEIGHT_MIN and len(b"/".join(part.path)) <= _PATH_BYTES_MAX
