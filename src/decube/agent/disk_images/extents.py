"""Finds the parts in which a file differs from an earlier clone, without reading either.

A write to a shared block goes to a new place. So two files have the same content wherever their
maps of extents (`FIEMAP`) name the same place. The result may include parts that are equal.
"""

from __future__ import annotations

import fcntl
import os
import struct
from bisect import bisect_right
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

_FIEMAP, _FIEMAP_SYNC = 0xC020660B, 1
_HEADER, _EXTENT = struct.Struct("QQIII4x"), struct.Struct("QQQ16xI12x")
_EXTENTS_AT_ONCE: Final = 512
_LAST, _UNWRITTEN, _MERGED, _SHARED = 0x1, 0x800, 0x1000, 0x2000


class ByteRange(NamedTuple):
    """A part of a file."""

    offset: int
    length: int

    @property
    def end(self) -> int:
        """The offset of the first byte after it."""
        return self.offset + self.length


class Extent(NamedTuple):
    """A part of a file with data. `place` is its offset on the device, None if that is unclear."""

    offset: int
    length: int
    place: int | None


def changed_ranges(old: int, new: int, overwritten: Sequence[ByteRange] = ()) -> list[ByteRange]:
    """Return the sorted parts of the open file `new` that may differ from `old`.

    Nobody may write to either. They are on one file system, or on two clones of one, whose devices
    differ only in the ranges `overwritten`. It blocks, and raises `OSError`.
    """
    old_size, new_size = os.fstat(old).st_size, os.fstat(new).st_size
    extents = read_extents(new)
    ranges = [
        *_moved_ranges(read_extents(old), extents),
        *_overwritten_ranges(extents, overwritten),
        ByteRange(old_size, new_size - old_size),
    ]
    return _merged(ByteRange(part.offset, min(part.end, new_size) - part.offset) for part in ranges)


def read_extents(descriptor: int) -> list[Extent]:
    """Return the sorted extents of a file, without those that read as zeros."""
    extents: list[Extent] = []
    buffer, start = bytearray(_HEADER.size + _EXTENTS_AT_ONCE * _EXTENT.size), 0
    while True:
        _HEADER.pack_into(buffer, 0, start, (1 << 63) - start, _FIEMAP_SYNC, 0, _EXTENTS_AT_ONCE)
        fcntl.ioctl(descriptor, _FIEMAP, buffer)
        count = _HEADER.unpack_from(buffer)[3]
        rows = buffer[_HEADER.size : _HEADER.size + count * _EXTENT.size]
        for offset, place, length, flags in _EXTENT.iter_unpack(rows):
            start = offset + length
            if not flags & _UNWRITTEN:
                is_plain = not flags & ~(_LAST | _MERGED | _SHARED)
                extents.append(Extent(offset, length, place if is_plain else None))
        if count < _EXTENTS_AT_ONCE:
            return extents


def _moved_ranges(old: list[Extent], new: list[Extent]) -> Iterator[ByteRange]:
    edges = {edge for offset, length, _ in (*old, *new) for edge in (offset, offset + length)}
    for start, end in pairwise(sorted(edges)):
        before, after = _extent_at(old, start), _extent_at(new, start)
        if not _is_same_place(before, after):
            yield ByteRange(start, end - start)


def _extent_at(extents: list[Extent], offset: int) -> Extent | None:
    index = bisect_right(extents, offset, key=lambda extent: extent.offset) - 1
    is_inside = index >= 0 and offset < extents[index].offset + extents[index].length
    return extents[index] if is_inside else None


def _is_same_place(old: Extent | None, new: Extent | None) -> bool:
    if old is None or new is None:
        return old is new
    if old.place is None or new.place is None:
        return False
    return old.place - old.offset == new.place - new.offset


def _overwritten_ranges(
    extents: list[Extent], overwritten: Sequence[ByteRange]
) -> Iterator[ByteRange]:
    for offset, length, place in extents:
        if place is None:
            continue  # It counts as moved.
        index = bisect_right(overwritten, place, key=lambda part: part.end)
        while index < len(overwritten) and (part := overwritten[index]).offset < place + length:
            start, end = max(part.offset, place), min(part.end, place + length)
            yield ByteRange(offset + start - place, end - start)
            index += 1


def _merged(ranges: Iterable[ByteRange]) -> list[ByteRange]:
    merged: list[ByteRange] = []
    for part in sorted(part for part in ranges if part.length > 0):
        if merged and part.offset <= (last := merged[-1]).end:
            merged[-1] = ByteRange(last.offset, max(last.end, part.end) - last.offset)
        else:
            merged.append(part)
    return merged
