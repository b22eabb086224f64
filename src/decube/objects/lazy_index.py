"""An index of cache entries that is updated when it is read, not when they change.

A write only marks its key as stale. So an index function may decode the whole object: it runs at
most once for each version, and not at all while nobody reads the index.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Hashable, Iterator, KeysView, Mapping


class LazyIndex[EntryT]:
    """Finds entries by the values of a function. Call `refresh` before reading it."""

    def __init__(
        self, entries: Mapping[bytes, EntryT], values_of: Callable[[EntryT], Collection[Hashable]]
    ) -> None:
        """Index `entries`, whose owner reports each change with `mark_stale` or `remove`."""
        self._entries = entries
        self._values_of = values_of
        # Dictionaries as sets, because their order does not differ between processes.
        self._stale = dict.fromkeys(entries)
        self._keys_by_value: dict[Hashable, dict[bytes, None]] = {}
        self._values_by_key: dict[bytes, Collection[Hashable]] = {}
        self._last_values: Collection[Hashable] = ()

    @property
    def stale_count(self) -> int:
        """The number of entries that `refresh` has yet to index."""
        return len(self._stale)

    def refresh(self, count_max: int | None = None) -> bool:
        """Index the stale entries, at most `count_max`. Return whether none is left."""
        for key in list(islice(self._stale, count_max)):
            values = self._values_of(self._entries[key])
            self.remove(key)
            if values != self._last_values:  # Replicas follow each other, and share one copy.
                self._last_values = values
            if values:
                self._values_by_key[key] = self._last_values
            for value in values:
                self._keys_by_value.setdefault(value, {})[key] = None
        if not self._stale:
            self._stale.clear()  # Deletions alone do not shrink a dictionary.
        return not self._stale

    def values(self) -> KeysView[Hashable]:
        """Return the distinct values. Do not await while using them."""
        return self._keys_by_value.keys()

    def count(self, value: Hashable) -> int:
        """Return the number of entries with a value."""
        return len(self._keys_by_value.get(value, ()))

    def select(self, value: Hashable) -> Iterator[EntryT]:
        """Return the entries with a value. Do not await while iterating."""
        return map(self._entries.__getitem__, self._keys_by_value.get(value, ()))

    def mark_stale(self, key: bytes) -> None:
        """Note that an entry was added or replaced."""
        self._stale[key] = None

    def remove(self, key: bytes) -> None:
        """Forget an entry."""
        self._stale.pop(key, None)
        for value in set(self._values_by_key.pop(key, ())):
            keys = self._keys_by_value[value]
            del keys[key]
            if not keys:
                del self._keys_by_value[value]
