"""The keys of a cache in order, for the pages of lists.

In one list, each creation or deletion would move half of all keys. So they are kept in chunks.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from itertools import chain
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.store.types import KeyRange

CHUNK_KEYS: Final = 512
"""A chunk is split when it has grown to twice this size."""


class SortedKeys:
    """A sorted set of keys. Do not change it while iterating."""

    def __init__(self, keys: Iterable[bytes]) -> None:
        ordered = sorted(keys)
        starts = range(0, len(ordered) or 1, CHUNK_KEYS)
        self._chunks = [ordered[start : start + CHUNK_KEYS] for start in starts]
        # Bound `n` is above all keys of chunk `n`, and not above any key of the next.
        self._bounds = [chunk[0] for chunk in self._chunks[1:]]

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._chunks)

    def add(self, key: bytes) -> None:
        """Add a key that is absent."""
        index = bisect_right(self._bounds, key)
        chunk = self._chunks[index]
        insort(chunk, key)
        if len(chunk) == 2 * CHUNK_KEYS:
            self._chunks[index : index + 1] = chunk[:CHUNK_KEYS], chunk[CHUNK_KEYS:]
            self._bounds.insert(index, chunk[CHUNK_KEYS])

    def remove(self, key: bytes) -> None:
        """Remove a key that is present."""
        index = bisect_right(self._bounds, key)
        chunk = self._chunks[index]
        del chunk[bisect_left(chunk, key)]
        if not chunk and self._bounds:
            del self._chunks[index], self._bounds[max(index - 1, 0)]

    def in_range(self, keys: KeyRange) -> Iterator[bytes]:
        """Return the keys from `keys.key` up to `keys.end`, in order."""
        return chain.from_iterable(
            chunk[bisect_left(chunk, keys.key) : bisect_left(chunk, keys.end)]
            for chunk in self._overlapping_chunks(keys)
        )

    def count_in_range(self, keys: KeyRange) -> int:
        """Return the number of keys from `keys.key` up to `keys.end`."""
        if keys.end <= keys.key:
            return 0
        chunks = self._overlapping_chunks(keys)
        until_end = sum(map(len, chunks[:-1])) + bisect_left(chunks[-1], keys.end)
        return until_end - bisect_left(chunks[0], keys.key)

    def _overlapping_chunks(self, keys: KeyRange) -> list[list[bytes]]:
        first, last = bisect_right(self._bounds, keys.key), bisect_left(self._bounds, keys.end)
        return self._chunks[first : last + 1]
