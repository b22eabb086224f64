"""The changes of a disk image, for a copy on another node.

Each pass reads a new snapshot. A block that it shares with the previous one is unchanged, so a pass
reads only what was written, however large the files are.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from decube.agent.backups.settling import NOTHING_SETTLED, find_horizon
from decube.agent.backups.tree_changes import (
    BLOCK_BYTES,
    OPEN_DIRECTORY,
    Change,
    Leave,
    Write,
    path_of,
    read_attributes,
)
from decube.agent.backups.tree_sender import offsets_with_data
from decube.agent.backups.tree_survey import open_below
from decube.agent.backups.tree_walker import SentFile, TreeWalker

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator
    from pathlib import Path

    from decube.agent.disk_images.store import DiskImageStore

_IS_SENT: Final = b"sent"
"""Instead of digests: the receiver has the file as it is in the previous snapshot."""


class SnapshotSender(TreeWalker):
    """The source of one volume. All methods block, and raise `OSError`."""

    def __init__(self, images: DiskImageStore, top: Path) -> None:
        super().__init__()
        self._images, self._live_top = images, top
        self._horizon = NOTHING_SETTLED
        self._passes = 0
        self._previous_top = -1
        self._mounts: dict[str, ExitStack] = {}
        """The snapshots of the last two passes, which are deleted with their mounts."""
        self.read_bytes = 0

    def begin_pass(self, writers: Iterable[Path]) -> str:
        """Return the name of the snapshot that must be taken next, in a pause of the `writers`."""
        self._passes += 1
        top = os.open(self._live_top, OPEN_DIRECTORY)
        try:
            self._horizon = find_horizon(top, writers)
        finally:
            os.close(top)
        name = self._snapshot(self._passes)
        self._images.delete_snapshot(name)
        self._mounts[name] = ExitStack()
        self._mounts[name].callback(self._images.delete_snapshot, name)
        return name

    def changes(self) -> Generator[Change | None]:
        """Yield the pass of that snapshot, and None for an entry or a block without a change."""
        name = self._snapshot(self._passes)
        mount = self._mounts[name]
        top = os.open(mount.enter_context(self._images.open_snapshot(name)), OPEN_DIRECTORY)
        mount.callback(os.close, top)
        if self._passes > 1:
            self._comparison = self._images.compare_snapshots(
                self._snapshot(self._passes - 1), name
            )
        yield from self._walk(top)
        self._previous_top = top

    def drop_outdated(self) -> None:
        """Delete the snapshots that the next pass does not need."""
        for name in list(self._mounts)[:-1]:
            self._mounts.pop(name).close()

    def close(self) -> None:
        """Delete all its snapshots."""
        with ExitStack() as stack:
            for name in list(self._mounts):
                stack.enter_context(self._mounts.pop(name))

    def _snapshot(self, number: int) -> str:
        return f"tmp-move-{number}-{self._live_top.name}"

    def _file(
        self, entry: int, status: os.stat_result, before: SentFile
    ) -> Generator[Change | None, None, SentFile]:
        size = status.st_size
        file = os.open(path_of(entry), os.O_RDONLY | os.O_CLOEXEC)
        try:
            if before.digests == _IS_SENT:
                for offset, length in _blocks(self._changed_ranges(file), size):
                    yield Write(offset, self._read(file, offset, length))
            else:
                for offset in offsets_with_data(file, size):
                    data = self._read(file, offset, BLOCK_BYTES)
                    yield Write(offset, data) if data.count(0) < len(data) else None
        finally:
            os.close(file)
        yield Leave(read_attributes(entry), size)
        ctime_ns = status.st_ctime_ns if self._horizon.is_settled(status) else None
        return SentFile(status.st_ino, ctime_ns, _IS_SENT)

    def _changed_ranges(self, file: int) -> Iterable[tuple[int, int]]:
        with open_below(self._previous_top, self._file_path) as old_entry:
            old = os.open(path_of(old_entry), os.O_RDONLY | os.O_CLOEXEC)
        try:
            return self._comparison.changed_ranges(old, file)
        finally:
            os.close(old)

    def _read(self, file: int, offset: int, length: int) -> bytes:
        data = os.pread(file, length, offset)
        self.read_bytes += len(data)
        return data


def _blocks(ranges: Iterable[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Cut ranges, each an offset and a length, to the size of a file and of a message."""
    for start, length in ranges:
        end = min(start + length, size)
        for offset in range(start, end, BLOCK_BYTES):
            yield offset, min(BLOCK_BYTES, end - offset)
