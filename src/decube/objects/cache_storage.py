"""The storage of a cache: its indexed entries, and its history of recent events."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import msgspec

from decube.kit.errors import Compacted
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, KeysView, Sequence

EVENTS_MAX: Final = 10_000
BYTES_MAX: Final = 64 * 1024 * 1024
V = TypeVar("V")


class Entry(msgspec.Struct, Generic[V], frozen=True, gc=False):
    """A cached object: its stored key-value pair, its decoded form, and its index values.

    Entries are numerous and have no cycles, so the garbage collector does not track them.
    """

    row: KeyValue
    view: V
    indexed: tuple[tuple[str, str], ...] = ()


class Entries(Generic[V]):
    """The entries of a cache, by key and by secondary index."""

    def __init__(self) -> None:
        self._by_key: dict[bytes, Entry[V]] = {}
        self._by_index: dict[str, dict[str, dict[bytes, Entry[V]]]] = {}

    def __len__(self) -> int:
        return len(self._by_key)

    def __iter__(self) -> Iterator[Entry[V]]:
        return iter(self._by_key.values())

    def get(self, key: bytes) -> Entry[V] | None:
        """Return the cached entry for a store key, or None."""
        return self._by_key.get(key)

    def select(self, index: str, value: str) -> Iterator[Entry[V]]:
        """Return the entries with a value in an index."""
        return iter(self._by_index.get(index, {}).get(value, {}).values())

    def values(self, index: str) -> KeysView[str]:
        """Return the distinct values of an index."""
        return self._by_index.get(index, {}).keys()

    def add(self, entry: Entry[V]) -> None:
        """Add and index a cache entry whose key is not cached yet."""
        key = entry.row.key
        self._by_key[key] = entry
        for index, value in entry.indexed:
            self._by_index.setdefault(index, {}).setdefault(value, {})[key] = entry

    def remove(self, key: bytes) -> Entry[V] | None:
        """Remove a key's entry from the cache and its indexes, and return it."""
        entry = self._by_key.pop(key, None)
        for index, value in () if entry is None else entry.indexed:
            values = self._by_index[index]
            bucket = values.get(value, {})
            bucket.pop(key, None)
            if not bucket:
                values.pop(value, None)
        return entry


class CacheEvent(msgspec.Struct, Generic[V], frozen=True):
    """A change of a cached object: `before` is None for a creation, `after` for a deletion."""

    revision: Revision
    before: Entry[V] | None
    after: Entry[V] | None

    @property
    def size_bytes(self) -> int:
        """The size of the old and new values, which the event keeps in memory."""
        before_bytes = 0 if self.before is None else len(self.before.row.value)
        return before_bytes if self.after is None else before_bytes + len(self.after.row.value)


class CacheHistory(Generic[V]):
    """A bounded buffer of a cache's recent events, which all its watches share.

    A watch keeps only its revision, so a slow one delays no other. If that revision has left the
    buffer, the watch ends with `Compacted`, as in the store.
    """

    def __init__(self, events_max: int = EVENTS_MAX, bytes_max: int = BYTES_MAX) -> None:
        # A list, because watches read its end: a deque must be walked from an end.
        self._events: list[CacheEvent[V]] = []
        self._bytes = 0
        self._events_max = events_max
        self._bytes_max = bytes_max
        self._start = Revision(0)
        self.revision = Revision(0)
        self._advanced = asyncio.Event()
        # Watches do not wake up for a revision that changed nothing here.
        self._changed = asyncio.Event()

    def restart(self, revision: Revision) -> None:
        """Clear the history after a relist; watches from before `revision` end."""
        self._events.clear()
        self._bytes = 0
        self._start = revision
        self._advance_revision(revision)
        self._wake_watches()

    def append(self, events: Sequence[CacheEvent[V]], revision: Revision) -> None:
        """Add the cache's events up to a revision to the history, and wake the watches."""
        self._events += events
        self._bytes += sum(event.size_bytes for event in events)
        self._evict_oldest_events()
        self._advance_revision(revision)
        if events:
            self._wake_watches()

    async def wait_until(self, revision: Revision) -> None:
        """Return when the history reaches a revision."""
        while self.revision < revision:
            await self._advanced.wait()

    async def watch(self, seen: Revision) -> AsyncIterator[tuple[CacheEvent[V], ...]]:
        """Return a stream of the events after revision `seen`, including future ones."""
        while True:
            self._check_not_compacted(seen)
            first = bisect_right(self._events, seen, key=attrgetter("revision"))
            if first < len(self._events):
                events = tuple(self._events[first:])
                seen = self.revision
                yield events
            else:
                seen = max(seen, self.revision)
                await self._changed.wait()

    def between(self, seen: Revision, until: Revision) -> list[CacheEvent[V]]:
        """Return the events after revision `seen` up to `until`. Raises `Compacted`."""
        self._check_not_compacted(seen)
        first, last = (
            bisect_right(self._events, revision, key=attrgetter("revision"))
            for revision in (seen, until)
        )
        return self._events[first:last]

    def _check_not_compacted(self, seen: Revision) -> None:
        if seen < self._start:
            raise Compacted(
                f"the changes after revision {seen} are not in the cache any more",
                compact_revision=self._start,
            )

    def _evict_oldest_events(self) -> None:
        """Drop the events of the oldest revisions until the history is within its limits."""
        removed = 0
        while len(self._events) - removed > self._events_max or self._bytes > self._bytes_max:
            self._start = self._events[removed].revision
            while removed < len(self._events) and self._events[removed].revision == self._start:
                self._bytes -= self._events[removed].size_bytes
                removed += 1
        del self._events[:removed]

    def _advance_revision(self, revision: Revision) -> None:
        self.revision = revision
        self._advanced.set()
        self._advanced = asyncio.Event()

    def _wake_watches(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
