"""Compresses the replaced versions of objects in a cache's history.

Only the history keeps these versions, and only a watch that catches up reads them. Objects of one
kind are much alike, so their values are compressed together, in blocks. Keys, views and index
values stay as they are: a watch can skip an event without decompressing it.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.objects.cache_storage import CacheEvent, Entry, V

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_BLOCK_BYTES: Final = 64 * 1024
"""Larger blocks compress better, but reading one value decompresses its whole block."""
_LEVEL: Final = 1
_REVISION: Final = attrgetter("revision")

# Consecutive events mostly have their values in the same few blocks.
_decompress_block: Final = lru_cache(4)(zstd.decompress)


class _CompressedEntry(Entry[V], frozen=True, gc=False):
    """An entry with an empty value. The real one is at `start:end` of the decompressed `block`."""

    block: bytes = b""
    start: int = 0
    end: int = 0


def compress_replaced_entries(events: list[CacheEvent[V]], first: int) -> None:
    """Compress the entries that `events[first:]` replaced, in all events that refer to them."""
    replaced = {
        position: event.before
        for position, event in enumerate(events[first:], first)
        if event.before is not None
    }
    compressed_entries = _compress_entries(replaced.values())
    for (position, entry), compressed in zip(replaced.items(), compressed_entries, strict=True):
        events[position] = replace(events[position], before=compressed)
        # The event that added the entry would keep its value in memory.
        start = bisect_left(events, entry.row.mod_revision, key=_REVISION)
        end = bisect_right(events, entry.row.mod_revision, start, key=_REVISION)
        for earlier in range(start, end):
            if events[earlier].after is entry:
                events[earlier] = replace(events[earlier], after=compressed)
                break


def _compress_entries(entries: Iterable[Entry[V]]) -> Iterator[Entry[V]]:
    for batch in _split_into_blocks(entries):
        block = zstd.compress(b"".join([entry.row.value for entry in batch]), _LEVEL)
        end = 0
        for entry in batch:
            start, end = end, end + len(entry.row.value)
            row = replace(entry.row, value=b"")
            yield _CompressedEntry(row, entry.view, entry.indexed, block, start, end)


def _split_into_blocks(entries: Iterable[Entry[V]]) -> Iterator[list[Entry[V]]]:
    batch: list[Entry[V]] = []
    size_bytes = 0
    for entry in entries:
        batch.append(entry)
        size_bytes += len(entry.row.value)
        if size_bytes >= _BLOCK_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def decompress_event(event: CacheEvent[V]) -> CacheEvent[V]:
    """Return an event as it was before any of its entries were compressed."""
    return replace(event, before=_decompress(event.before), after=_decompress(event.after))


def _decompress(entry: Entry[V] | None) -> Entry[V] | None:
    if not isinstance(entry, _CompressedEntry):
        return entry
    value = _decompress_block(entry.block)[entry.start : entry.end]
    return Entry(replace(entry.row, value=value), entry.view, entry.indexed)
