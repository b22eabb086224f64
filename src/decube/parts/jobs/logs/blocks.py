"""The format of a block: what one server saved of many logs at once.

    0       8 bytes   DCLOGS1 and a newline
    8       8 bytes   number of entries, big-endian like all numbers
    16      32 bytes for each entry, sorted by run, attempt and offset
    ...     the content of all entries

An entry has the run, the attempt, its marks, the offset in the log, the position in the block and
the length. So one log is found by a binary search, and is contiguous within a block.
"""

from __future__ import annotations

from bisect import bisect_left
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

MAGIC: Final = b"DCLOGS1\n"
HEAD_BYTES: Final = 16
ENTRY_BYTES: Final = 32

ENDED: Final = 1
"""The mark of an entry with the end of its log."""
CUT: Final = 2
"""The mark of an entry after which the log reached its size limit."""

_COUNT: Final = Struct(">Q")
_ENTRY: Final = Struct(">QIIQII")
_LOG: Final = Struct(">QI")


class LogId(NamedTuple):
    """The log of one attempt of a run."""

    run: int
    attempt: int


class Piece(NamedTuple):
    """Consecutive bytes of a log, from `offset`."""

    log: LogId
    offset: int
    content: bytes
    marks: int = 0


class Place(NamedTuple):
    """Where a block has a piece."""

    offset: int
    position: int
    length: int
    marks: int

    @property
    def end(self) -> int:
        """The offset in the log after this piece."""
        return self.offset + self.length


def encode_block(pieces: Sequence[Piece]) -> list[bytes]:
    """Return the parts of a block. The pieces are sorted and do not overlap."""
    position = HEAD_BYTES + ENTRY_BYTES * len(pieces)
    entries = []
    for (run, attempt), offset, content, marks in pieces:
        entries.append(_ENTRY.pack(run, attempt, marks, offset, position, len(content)))
        position += len(content)
    head = MAGIC + _COUNT.pack(len(pieces))
    return [head + b"".join(entries), *(piece.content for piece in pieces)]


def index_bytes(head: bytes, name: str) -> int:
    """Return the length of the index of a block that begins with `head`. Raises `Corrupt`."""
    if len(head) < HEAD_BYTES or not head.startswith(MAGIC):
        raise Corrupt(f"{name} is not a block of logs")
    (count,) = _COUNT.unpack_from(head, len(MAGIC))
    return int(count) * ENTRY_BYTES


class BlockIndex:
    """The entries of a block."""

    __slots__ = ("_entries",)

    def __init__(self, entries: bytes) -> None:
        self._entries = entries

    @property
    def size_bytes(self) -> int:
        """The memory that it takes."""
        return len(self._entries)

    def places(self, log: LogId) -> Iterator[Place]:
        """Yield the pieces of a log by offset."""
        wanted, entries = _LOG.pack(*log), self._entries
        numbers = range(len(entries) // ENTRY_BYTES)
        first = bisect_left(numbers, wanted, key=self._log_at)
        for number in numbers[first:]:
            if self._log_at(number) != wanted:
                return
            _, _, marks, offset, position, length = _ENTRY.unpack_from(
                entries, number * ENTRY_BYTES
            )
            yield Place(offset, position, length, marks)

    def _log_at(self, number: int) -> bytes:
        start = number * ENTRY_BYTES
        return self._entries[start : start + _LOG.size]

    def pieces(self, block: bytes) -> Iterator[Piece]:
        """Yield all pieces of a block, of which this is the index."""
        for run, attempt, marks, offset, position, length in _ENTRY.iter_unpack(self._entries):
            content = block[position : position + length]
            yield Piece(LogId(run, attempt), offset, content, marks)


def merged(pieces: Iterable[Piece]) -> list[Piece]:
    """Sort pieces, join those that follow each other, and leave out repeated bytes."""
    result: list[Piece] = []
    parts: list[bytes] = []
    log, start, end, marks = LogId(0, 0), 0, 0, 0
    for piece in sorted(pieces, key=lambda piece: piece[:2]):
        if piece.log == log and piece.offset <= end and parts:
            fresh = piece.content[end - piece.offset :]
        else:
            if parts:
                result.append(Piece(log, start, b"".join(parts), marks))
            log, start, end, marks, parts = piece.log, piece.offset, piece.offset, 0, []
            fresh = piece.content
        parts.append(fresh)
        end += len(fresh)
        marks |= piece.marks
    if parts:
        result.append(Piece(log, start, b"".join(parts), marks))
    return result
