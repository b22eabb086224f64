"""The entries of a cache, their indexes, and the events that change them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable
from typing import TYPE_CHECKING, Final

import msgspec

from decube.objects.lazy_index import LazyIndex
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Iterator, KeysView

EVICTABLE_INDEXES_MAX: Final = 8
"""For each scope. The least recently used one is dropped."""


class Entry[V](msgspec.Struct, eq=False, gc=False):
    """A cached object: its stored key-value pair, its decoded form, and its index values.

    Entries are numerous and have no cycles, so the garbage collector does not track them. Only
    `EntryCompressor` changes an entry: it replaces `row` with a compressed one.
    """

    row: KeyValue
    view: V
    indexed: tuple[tuple[str, str], ...] = ()


type IndexFunction[V] = Callable[[Entry[V]], Collection[Hashable]]
type IndexScope = tuple[str, str] | None
"""The entries with a value in a permanent index, like `("namespace", "default")`; None for all."""


class _LazyIndexes[V](msgspec.Struct):
    """The lazy indexes of one scope."""

    pinned: dict[IndexFunction[V], LazyIndex[Entry[V]]] = {}
    evictable: dict[IndexFunction[V], LazyIndex[Entry[V]]] = {}


class Entries[V]:
    """The entries of a cache, by key and by secondary index."""

    def __init__(self) -> None:
        self.by_key: dict[bytes, Entry[V]] = {}
        self._by_index: defaultdict[str, defaultdict[str, dict[bytes, Entry[V]]]] = defaultdict(
            lambda: defaultdict(dict)
        )
        self._lazy_indexes: defaultdict[IndexScope, _LazyIndexes[V]] = defaultdict(_LazyIndexes)
        self._removal_markers: defaultdict[tuple[str, str], object] = defaultdict(object)

    def __len__(self) -> int:
        return len(self.by_key)

    def __iter__(self) -> Iterator[Entry[V]]:
        return iter(self.by_key.values())

    def get(self, key: bytes) -> Entry[V] | None:
        """Return the cached entry for a store key, or None."""
        return self.by_key.get(key)

    def select(self, index: str, value: str) -> Iterator[Entry[V]]:
        """Return the entries with a value in an index."""
        bucket = self._by_index[index].get(value)
        return iter(bucket.values() if bucket else ())

    def removal_marker(self, index: str, value: str) -> object:
        """Return a marker that changes whenever an entry leaves `select(index, value)`."""
        return self._removal_markers[index, value] if value in self._by_index[index] else None

    def values(self, index: str) -> KeysView[str]:
        """Return the distinct values of an index."""
        return self._by_index[index].keys()

    def lazy_index(
        self, values_of: IndexFunction[V], scope: IndexScope, *, is_evictable: bool = False
    ) -> LazyIndex[Entry[V]]:
        """Return the index of a function, creating it if necessary. Get it again after an await.

        An index that a client's request defines must be evictable.
        """
        entries = self.by_key if scope is None else self._by_index[scope[0]].get(scope[1])
        if not entries:
            return LazyIndex({}, values_of)
        indexes = self._lazy_indexes[scope]
        if not is_evictable:
            if values_of not in indexes.pinned:
                indexes.pinned[values_of] = LazyIndex(entries, values_of)
            return indexes.pinned[values_of]
        recent = indexes.evictable
        index = recent.pop(values_of) if values_of in recent else LazyIndex(entries, values_of)
        recent[values_of] = index
        if len(recent) > EVICTABLE_INDEXES_MAX:
            del recent[next(iter(recent))]
        return index

    def add(self, entry: Entry[V]) -> None:
        """Add and index a cache entry. It replaces an entry with the same key."""
        key = entry.row.key
        old = self.by_key.get(key)
        if old is not None and old.indexed != entry.indexed:
            self.remove(key)
        self.by_key[key] = entry
        for index, value in entry.indexed:
            self._by_index[index][value][key] = entry
        if self._lazy_indexes:
            for lazy_index in self._lazy_indexes_of(entry):
                lazy_index.mark_stale(key)

    def remove(self, key: bytes) -> Entry[V] | None:
        """Remove a key's entry from the cache and its indexes, and return it."""
        entry = self.by_key.pop(key, None)
        if entry is None:
            return None
        for lazy_index in self._lazy_indexes_of(entry):
            lazy_index.remove(key)
        for index, value in entry.indexed:
            buckets = self._by_index[index]
            buckets[value].pop(key, None)
            self._removal_markers.pop((index, value), None)
            if not buckets[value]:
                del buckets[value]
                self._lazy_indexes.pop((index, value), None)
        return entry

    def _lazy_indexes_of(self, entry: Entry[V]) -> Iterator[LazyIndex[Entry[V]]]:
        for scope in (None, *entry.indexed):
            if indexes := self._lazy_indexes.get(scope):
                yield from indexes.pinned.values()
                yield from indexes.evictable.values()


class CacheEvent[V](msgspec.Struct, frozen=True, gc=False):
    """A change of a cached object: `before` is None for a creation, `after` for a deletion.

    `size_bytes` is the size of the old and the new value together.
    """

    revision: Revision
    before: Entry[V] | None
    after: Entry[V] | None
    size_bytes: int = 0
