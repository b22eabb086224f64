"""The changes of a directory tree, for a copy on another node. All methods block.

The sender remembers a digest of each block that it has sent, so the receiver never has to read.
"""

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.backups.settling import NOTHING_SETTLED, find_horizon, settle
from decube.agent.backups.tree_changes import (
    BLOCK_BYTES,
    OPEN_DIRECTORY,
    Change,
    Leave,
    Write,
    find_data,
    path_of,
    read_attributes,
)
from decube.agent.backups.tree_walker import SentFile, TreeWalker

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator
    from pathlib import Path

_ZEROS: Final = bytes(BLOCK_BYTES)
_DIGESTS: Final = msgspec.msgpack.Decoder(dict[int, bytes])


class TreeSender(TreeWalker):
    """The source of one volume. `read_bytes` counts what all passes have read."""

    def __init__(self, top: Path) -> None:
        super().__init__()
        self._top = top
        self._horizon = NOTHING_SETTLED
        self.read_bytes = 0

    def changes(self) -> Generator[Change | None]:
        """Yield one pass, and None for a block without a change. Raises `OSError`."""
        top = os.open(self._top, OPEN_DIRECTORY)
        try:
            self._horizon = find_horizon(top, ())
            yield from self._walk(top)
        finally:
            os.close(top)

    def _file(
        self, entry: int, status: os.stat_result, before: SentFile
    ) -> Generator[Change | None, None, SentFile]:
        old = _DIGESTS.decode(before.digests) if before.digests else {}
        new, size, is_proof = {}, status.st_size, self._horizon.is_settled(status)
        file = os.open(path_of(entry), os.O_RDONLY | os.O_CLOEXEC)
        try:
            if is_proof:
                settle(file, status)
            for offset in offsets_with_data(file, size):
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
        yield Leave(read_attributes(entry), size)
        ctime_ns = status.st_ctime_ns if is_proof else None
        return SentFile(status.st_ino, ctime_ns, msgspec.msgpack.encode(new))


def offsets_with_data(file: int, size: int) -> Iterator[int]:
    """Yield the offsets of the blocks that are not entirely in a hole."""
    offset = 0
    while (offset := find_data(file, offset, size)) < size:
        offset -= offset % BLOCK_BYTES
        yield offset
        offset += BLOCK_BYTES
