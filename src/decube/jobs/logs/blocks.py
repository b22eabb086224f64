"""The file format of a log block, which holds chunks of many logs that were flushed together.

    0       8 bytes   DCLOGS1 and a newline
    8       8 bytes   number of index entries, big-endian like all integers
    16      32 bytes for each entry, sorted by run, attempt and offset
    ...     the content of all chunks

An entry holds the run, the attempt, flags, the offset in the log, the position in the block and the
length. So a log is found by binary search, and is contiguous within a block.
"""

from __future__ import annotations

from bisect import bisect_left
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

MAGIC: Final = b"DCLOGS1\n"
HEADER_BYTES: Final = 16
ENTRY_BYTES: Final = 32

ENDED: Final = 1
"""The flag of the chunk that ends its log."""
TRUNCATED: Final = 2
"""The flag of the chunk at which a log reached its size limit."""

_COUNT: Final = Struct(">Q")
_ENTRY: Final = Struct(">QIIQII")
_LOG: Final = Struct(">QI")


class LogId(NamedTuple):
    """Identifies the log of one attempt of a run."""

    run: int
    attempt: int


class LogChunk(NamedTuple):
    """Consecutive bytes of a log, starting at `offset`."""

    log: LogId
    offset: int
    content: bytes
    flags: int = 0


class ChunkLocation(NamedTuple):
    """Where a log chunk lies: its `offset` in the log, and its `position` in the block file."""

    offset: int
    position: int
    length: int
    flags: int

    @property
    def end(self) -> int:
        """The log offset just after this chunk."""
        return self.offset + self.length


def encode_block(chunks: Sequence[LogChunk]) -> list[bytes]:
    """Encode sorted, non-overlapping log chunks as one block file, as a list of buffers."""
    position = HEADER_BYTES + ENTRY_BYTES * len(chunks)
    entries = []
    for (run, attempt), offset, content, flags in chunks:
        entries.append(_ENTRY.pack(run, attempt, flags, offset, position, len(content)))
        position += len(content)
    header = MAGIC + _COUNT.pack(len(chunks))
    return [header + b"".join(entries), *(chunk.content for chunk in chunks)]


def index_bytes(header: bytes, name: str) -> int:
    """Return the size of a block's index, given the block's header. Raises `Corrupt`."""
    if len(header) < HEADER_BYTES or not header.startswith(MAGIC):
        raise Corrupt(f"{name} is not a block of logs")
    (count,) = _COUNT.unpack_from(header, len(MAGIC))
    return int(count) * ENTRY_BYTES


class BlockIndex:
    """The sorted index of a log block, kept in its encoded form."""

    __slots__ = ("_entries",)

    def __init__(self, entries: bytes) -> None:
        self._entries = entries

    @property
    def size_bytes(self) -> int:
        """The memory that the index occupies."""
        return len(self._entries)

    def locations(self, log: LogId) -> Iterator[ChunkLocation]:
        """Yield the locations of a log's chunks in this block, by offset."""
        prefix, entries = _LOG.pack(*log), self._entries
        indexes = range(len(entries) // ENTRY_BYTES)
        first = bisect_left(indexes, prefix, key=self._log_id_at_index)
        for index in indexes[first:]:
            if self._log_id_at_index(index) != prefix:
                return
            _, _, flags, offset, position, length = _ENTRY.unpack_from(entries, index * ENTRY_BYTES)
            yield ChunkLocation(offset, position, length, flags)

    def _log_id_at_index(self, index: int) -> bytes:
        start = index * ENTRY_BYTES
        return self._entries[start : start + _LOG.size]

    def chunks(self, block: bytes) -> Iterator[LogChunk]:
        """Yield all chunks of the block, given its content."""
        for run, attempt, flags, offset, position, length in _ENTRY.iter_unpack(self._entries):
            content = block[position : position + length]
            yield LogChunk(LogId(run, attempt), offset, content, flags)


def coalesce(chunks: Iterable[LogChunk]) -> list[LogChunk]:
    """Sort log chunks, join adjacent ones, and drop duplicate bytes."""
    result: list[LogChunk] = []
    parts: list[bytes] = []
    log, start, end, flags = LogId(0, 0), 0, 0, 0
    for chunk in sorted(chunks, key=lambda chunk: chunk[:2]):
        if chunk.log == log and chunk.offset <= end and parts:
            new_bytes = chunk.content[end - chunk.offset :]
        else:
            if parts:
                result.append(LogChunk(log, start, b"".join(parts), flags))
            log, start, end, flags, parts = chunk.log, chunk.offset, chunk.offset, 0, []
            new_bytes = chunk.content
        parts.append(new_bytes)
        end += len(new_bytes)
        flags |= chunk.flags
    if parts:
        result.append(LogChunk(log, start, b"".join(parts), flags))
    return result
