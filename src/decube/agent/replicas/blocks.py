"""Finds the blocks of a file that differ from those of its copy, by their digests."""

from __future__ import annotations

import os
from bisect import bisect_left
from typing import TYPE_CHECKING, Final

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from decube.agent.backups.tree_changes import Write, find_data

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

    from decube.agent.disk_images.extents import ByteRange

BLOCK_BYTES: Final = 32 << 10
"""Databases change single pages. The digests take about a megabyte for each gigabyte."""
_READ_BYTES: Final = 8 * BLOCK_BYTES
_ZEROS: Final = bytes(BLOCK_BYTES)
_NONCE: Final = bytes(12)
"""It may repeat, because nothing is encrypted, and no pod sees a digest."""
_DIGESTS: Final = msgspec.msgpack.Decoder(dict[int, bytes])


def new_key() -> bytes:
    """Return a key for digests. Without it, no pod can write two blocks with the same digest."""
    return AESGCM.generate_key(128)


class BlockComparer:
    """Digests blocks with GMAC, which is several times as fast as SHA-256."""

    def __init__(self, key: bytes) -> None:
        self._gmac = AESGCM(key)

    def compare(
        self, file: int, size: int, digests: bytes, changed: Iterable[ByteRange] | None = None
    ) -> Generator[Write | None, None, bytes]:
        """Yield the writes for a copy with these packed digests, and return its new ones.

        It reads the sorted ranges that may have `changed`, or else all. None stands for a block
        without a change. A block without a digest has only zeros. It blocks, and raises `OSError`.
        """
        old = _DIGESTS.decode(digests) if digests else {}
        offsets = sorted(old)
        new = {offset: old[offset] for offset in offsets[: bisect_left(offsets, size)]}
        for start, end in [(0, size)] if changed is None else _whole_blocks(changed, size):
            for offset in offsets[bisect_left(offsets, start) : bisect_left(offsets, end)]:
                del new[offset]
            for offset, block in _read_blocks(file, start, end):
                if not _ZEROS.startswith(block):
                    new[offset] = self._gmac.encrypt(_NONCE, b"", block)
                is_changed = offset in new and new[offset] != old.get(offset)
                yield Write(offset, bytes(block)) if is_changed else None
        for offset in old.keys() - new.keys():
            if offset < size:
                yield Write(offset, _ZEROS[: size - offset])
        return msgspec.msgpack.encode(new) if new else b""


def _whole_blocks(changed: Iterable[ByteRange], size: int) -> Iterator[tuple[int, int]]:
    """Yield disjoint spans with these ranges, and with the last block, which may have shrunk."""
    position = 0
    for start, end in (*((part.offset, part.end) for part in changed), (size - 1, size)):
        first = max(start - start % BLOCK_BYTES, position)
        position = max(min(end + -end % BLOCK_BYTES, size), position)
        if first < position:
            yield first, position


def _read_blocks(file: int, start: int, end: int) -> Iterator[tuple[int, memoryview]]:
    """Yield the blocks that are not in a hole, each with its offset."""
    while (start := find_data(file, start, end)) < end:
        start -= start % BLOCK_BYTES
        length = min(_READ_BYTES, end - start)
        data = memoryview(os.pread(file, length, start).ljust(length, b"\0"))  # if it has shrunk
        for index in range(0, length, BLOCK_BYTES):
            yield start + index, data[index : index + BLOCK_BYTES]
        start += length
