"""Reads key ranges from a watch cache at a fixed revision, while the cache keeps changing.

A snapshot copies no objects. It reads the cache's current entries in key order, and undoes later
changes with the cache's history. So it is valid only while the history reaches back to it.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING

from decube.kit.errors import Compacted
from decube.registry.storage.listing import WatchCacheListPage
from decube.store.types import RangeResult, Revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.objects.cache import Cache
    from decube.objects.cache_storage import CacheEvent, Entry
    from decube.registry.storage.selection import IndexedObjectFields
    from decube.store.types import KeyRange, KeyValue, RangeRequest


class WatchCacheSnapshot:
    """The objects of a watch cache as of one revision, so that the pages of a list agree."""

    def __init__(self, cache: Cache[IndexedObjectFields], revision: Revision) -> None:
        self.revision = revision
        self._cache = cache
        self._load = cache.loads
        self._recorded_until = revision
        # Revisions instead of entries, so that a slow client keeps no old objects in memory.
        self._first_changed_at: dict[bytes, Revision] = {}
        # Sorted, with a key for each later creation or deletion.
        self._created: list[bytes] = []
        self._deleted: list[bytes] = []

    def range(self, request: RangeRequest) -> RangeResult | None:
        """Serve a range read from the snapshot; None if the caller must read the store."""
        if self._cache.loads != self._load or self._may_have_undecodable_objects(request.range):
            return None
        try:
            self._track_changes_since_snapshot()
        except Compacted:
            return None
        if not request.range.end:
            entry = self._entry_at_snapshot_revision(request.range.key)
            found = () if entry is None else (entry.row,)
            return RangeResult(self.revision, found, len(found), more=False)
        page: list[KeyValue] = []
        size = 0
        for row in self._key_values_in_range(request.range):
            page.append(row)
            size += row.value_size
            if len(page) == request.limit or 0 < request.bytes_max <= size:
                break
        count = self._count_keys_in_range(request.range)
        return WatchCacheListPage(self.revision, tuple(page), count, len(page) < count, size)

    def _may_have_undecodable_objects(self, keys: KeyRange) -> bool:
        """Return whether a key range may hold undecodable objects, which the cache cannot serve."""
        if self.revision < self._cache.last_repair_revision:
            return True
        if not keys.end:
            return keys.key in self._cache.unreadable
        return any(keys.key <= key < keys.end for key in self._cache.unreadable)

    def _track_changes_since_snapshot(self) -> None:
        """Record which keys have changed in the watch cache since the snapshot was taken.

        Raises `Compacted` if the cache's event history no longer reaches back that far.
        """
        # Fails if the history no longer has the changes that were recorded earlier.
        self._cache.changes_between(self.revision, self.revision)
        for change in self._cache.changes_between(self._recorded_until, self._cache.revision):
            key = _storage_key_of_event(change)
            self._first_changed_at.setdefault(key, change.revision)
            if change.before is None:
                insort(self._created, key)
            elif change.after is None:
                insort(self._deleted, key)
        self._recorded_until = self._cache.revision

    def _entry_at_snapshot_revision(self, key: bytes) -> Entry[IndexedObjectFields] | None:
        changed_at = self._first_changed_at.get(key)
        if changed_at is None:
            return self._cache.get(key)
        changes = self._cache.changes_between(Revision(changed_at - 1), changed_at)
        return next(change.before for change in changes if _storage_key_of_event(change) == key)

    def _key_values_in_range(self, keys: KeyRange) -> Iterator[KeyValue]:
        current = self._cache.sorted_keys().in_range(keys)
        entries = self._cache.get_each(current)
        if self._first_changed_at:
            deleted = map(self._deleted.__getitem__, _bisect_key_range(self._deleted, keys))
            merged = groupby(heapq.merge(current, deleted))
            entries = map(self._entry_at_snapshot_revision, map(itemgetter(0), merged))
        return map(attrgetter("row"), filter(None, entries))

    def _count_keys_in_range(self, keys: KeyRange) -> int:
        created = len(_bisect_key_range(self._created, keys))
        deleted = len(_bisect_key_range(self._deleted, keys))
        return self._cache.sorted_keys().count_in_range(keys) - created + deleted


def _bisect_key_range(sorted_keys: Sequence[bytes], keys: KeyRange) -> range:
    return range(bisect_left(sorted_keys, keys.key), bisect_left(sorted_keys, keys.end))


def _storage_key_of_event(change: CacheEvent[IndexedObjectFields]) -> bytes:
    return next(entry.row.key for entry in (change.before, change.after) if entry is not None)
