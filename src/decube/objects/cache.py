"""An in-memory cache of one kind of object, kept current by a single watch of the store.

Controllers and API watches read the cache instead of watching the store themselves, so each change
is received and decoded once. An entry holds the stored JSON, compressed, and a small typed view
that the cache's user defines: a decoded pod takes several times the memory of its JSON.

    cache = Cache(store, PODS.scope(), view=view_of_row, indexes={"node": lambda pod: (pod.node,)})
    tasks.create_task(cache.run())
    await cache.wait_until_loaded()
    for entry in cache.select("node", "node-1"): ...

All entries are of one revision at any moment between two awaits: `run` applies whole revisions
together. If the store has compacted what the watch still needs, `run` reads everything again.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import TYPE_CHECKING, ClassVar, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, Compacted, Corrupt, DecubeError, Internal, Unavailable
from decube.kit.text import escape_bytes
from decube.objects.cache_comparison import CacheComparer
from decube.objects.cache_compression import EntryCompressor
from decube.objects.cache_history import CacheHistory
from decube.objects.cache_storage import CacheEvent, Entries, Entry, IndexFunction, IndexScope
from decube.objects.sorted_keys import SortedKeys
from decube.store.pages import FIRST_PAGE_KEYS, next_page_key_limit
from decube.store.types import LATEST, KeyRange, RangeRequest, Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import (
        Callable,
        Iterable,
        Iterator,
        KeysView,
        Mapping,
        Sequence,
    )

    from decube.kit.clock import Clock
    from decube.objects.cache_history import CacheWatch
    from decube.objects.lazy_index import LazyIndex
    from decube.store.protocol import Store, Watch
    from decube.store.types import KeyValue, WatchBatch

_PAGE_BYTES: Final = 512 * 1024
"""A larger page would keep other tasks of the event loop waiting."""
_PROGRESS_RETRY_S: Final = 0.1
"""The time after which progress is requested again, because the server's copy was too old."""
_SHARED_INDEX_VALUES_MAX: Final = 512
_NOT_LOADED: Final = -1
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cache")


class Cache[V]:
    """A watch cache of the objects in a key range. `run` is its only writer.

    `view` raises `Corrupt` for a row that is not such an object. Each index maps a view to the
    values by which `select` finds it.
    """

    keeps_last_readable: ClassVar[bool] = False
    """Whether an entry stays when its row becomes unreadable. Otherwise watchers see a deletion."""
    reports_only_view_changes: ClassVar[bool] = False
    """Whether watchers get no event for an update that leaves the view as it is."""

    def __init__(
        self,
        store: Store,
        keys: KeyRange,
        *,
        view: Callable[[KeyValue], V],
        indexes: Mapping[str, Callable[[V], Iterable[str]]] | None = None,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self.keys = keys
        self.changes = 0
        """A counter that increases with every change of the entries, to invalidate derived data."""
        self.on_change: Callable[[], None] | None = None
        """Called whenever `changes` increases."""
        self.loaded_revision: int = _NOT_LOADED
        """Like `revision`, but below every revision while the cache loads or reloads."""
        self.loads = 0
        """How often the entries were read from the store. The history has only later changes."""
        self.is_rolled_back = False
        """Set by a reader who finds that the store went back in time. The cache then reloads."""
        self.row_count = 0
        """The number of stored rows, including unreadable ones."""
        self.unreadable: dict[bytes, str] = {}
        """The keys of rows that could not be decoded, each with the reason."""
        self.last_repair_revision = Revision(0)
        """When an unreadable row was last replaced or deleted, which the history does not show."""
        self._sorted_keys: SortedKeys | None = None
        self._view = view
        self._indexes = dict(indexes or {})
        self._clock = clock
        self._entries: Entries[V] = Entries()
        self._history: CacheHistory[V] = CacheHistory()
        self._compressor: EntryCompressor[V] = EntryCompressor()
        self._loaded = asyncio.Event()
        self._watch: Watch | None = None
        self._comparer = CacheComparer(store)

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def revision(self) -> Revision:
        """The store revision that the cache reflects; 0 before it is loaded."""
        return self._history.revision

    def get(self, key: bytes) -> Entry[V] | None:
        """Return the cached entry for a store key, or None."""
        return self._entries.by_key.get(key)

    def get_each(self, keys: Iterable[bytes]) -> Iterator[Entry[V] | None]:
        """Like `get` for each key, but faster. Do not await while iterating."""
        return map(self._entries.by_key.get, keys)

    def entries(self) -> Iterator[Entry[V]]:
        """Return all cached entries, in no order. Do not await while iterating."""
        return iter(self._entries)

    def sorted_keys(self) -> SortedKeys:
        """Return the keys of all entries. They are sorted on first use, and then kept in order."""
        if self._sorted_keys is None:
            self._sorted_keys = SortedKeys(self._entries.by_key)
        return self._sorted_keys

    def select(self, index: str, value: str) -> Iterator[Entry[V]]:
        """Return the cached entries with a value in an index. Do not await while iterating."""
        if index not in self._indexes:
            raise _unknown_index_error(index)
        return self._entries.select(index, value)

    def removal_marker(self, index: str, value: str) -> object:
        """Return a marker that changes whenever an entry leaves `select(index, value)`."""
        if index not in self._indexes:
            raise _unknown_index_error(index)
        return self._entries.removal_marker(index, value)

    def values(self, index: str) -> KeysView[str]:
        """Return the distinct values of an index. Do not await while using them."""
        if index not in self._indexes:
            raise _unknown_index_error(index)
        return self._entries.values(index)

    def lazy_index(
        self, values_of: IndexFunction[V], scope: IndexScope, *, is_evictable: bool = False
    ) -> LazyIndex[Entry[V]]:
        """Return the index of a function, creating it if necessary. Get it again after an await."""
        return self._entries.lazy_index(values_of, scope, is_evictable=is_evictable)

    def has(self, revision: Revision) -> bool:
        """Return whether the cache has synced and has all changes up to a revision."""
        return self.loaded_revision >= revision

    async def wait_until_loaded(self) -> None:
        """Return when the cache has been read from the store."""
        await self._loaded.wait()

    async def wait_until(self, revision: Revision) -> None:
        """Return when the cache has all changes up to a revision.

        If none of them concerns this cache, the store is asked for its progress. An old etcd does
        not respond, so the cache is compared with it. Then `self.revision` can remain lower.
        """
        while self._history.revision < revision and not self._comparer.confirms(self, revision):
            if self._watch is not None:
                self._watch.request_progress()
            try:
                async with asyncio.timeout(_PROGRESS_RETRY_S):
                    await self._history.wait_until(revision)
            except TimeoutError:
                if self._watch is not None:
                    await self._comparer.compare(self, revision)

    def watch(self, seen: Revision) -> CacheWatch[V]:
        """Return a stream of the cache's changes after a revision, in batches of whole revisions.

        Iterating raises `Compacted` when the cache does not have them any more: read the entries
        again, and watch from `revision`. Call this before any await, or a reload can go unnoticed.
        """
        return self._history.watch(seen)

    async def run_handler(
        self, seen: Revision, handle: Callable[[Sequence[CacheEvent[V]]], None]
    ) -> None:
        """Call `handle` with each batch of changes after a revision, like `AddEventHandler`.

        The cache calls it as soon as it has applied them, which is cheaper than waking a watch.
        Raises `Compacted` as `watch` does, and whatever `handle` raises.
        """
        await self._history.run_handler(seen, handle)

    def changes_between(self, seen: Revision, until: Revision) -> Iterator[CacheEvent[V]]:
        """Return the cached changes after revision `seen` up to `until`. Raises `Compacted`."""
        return self._history.between(seen, until)

    async def run(self) -> None:
        """List, then watch the store to fill the cache, until cancelled or the store is closed."""
        backoff = Backoff(clock=self._clock)
        while True:
            try:
                if not self._loaded.is_set():
                    await self._list_from_store()
                    self._loaded.set()
                await self._watch_store(backoff)
            except Closed:
                return
            except Compacted:
                self._loaded.clear()
                self.loaded_revision = _NOT_LOADED
            except Unavailable as error:
                _log.debug("the cache waits for the store", error=error.message)
            except DecubeError as error:
                _log.warning("the cache cannot read the store", error=error.message)
            await backoff.pause()

    async def _list_from_store(self) -> None:
        """Fill the cache by listing all its keys at one store revision.

        The reads are serializable, so that a standby serves them from the same copy as the watch.
        Its primary can have writes that are lost when the standby is promoted.
        """
        entries: Entries[V] = Entries()
        rest, revision, more = self.keys, LATEST, True
        row_count = 0
        unreadable: dict[bytes, str] = {}
        limit = FIRST_PAGE_KEYS
        while more:
            request = RangeRequest(range=rest, limit=limit, revision=revision, serializable=True)
            page = await self._store.range(request)
            revision, more = revision or page.revision, page.more
            row_count += len(page.kvs)
            for row in page.kvs:
                entry = self._decode_entry(row, unreadable)
                if entry is not None:
                    entries.add(entry)
                    self._compressor.add(entry)
                elif self.keeps_last_readable and (last := self._entries.get(row.key)):
                    entries.add(last)
            self._compressor.compress_full_batch()
            limit = next_page_key_limit(page.kvs, _PAGE_BYTES)
            if page.kvs:
                rest = KeyRange(page.kvs[-1].key + b"\0", self.keys.end)
        self._entries, self.unreadable = entries, unreadable
        self._sorted_keys, self.last_repair_revision = None, Revision(0)
        self.row_count = row_count
        self.loads += 1
        self.is_rolled_back = False
        self.loaded_revision = revision
        self._count_change()
        self._history.restart(revision)

    async def _watch_store(self, backoff: Backoff) -> None:
        start = Revision(self.revision + 1)
        request = WatchRequest(
            range=self.keys, start_revision=start, progress=True, is_resumed=True
        )
        async with self._store.watch(request) as batches:
            self._watch, self._comparer = batches, CacheComparer(self._store)
            try:
                async for batch in batches:
                    if self.is_rolled_back:
                        raise Compacted("the store went back in time", compact_revision=0)
                    backoff.reset()
                    self._apply_events(batch)
            finally:
                self._watch = None

    def _apply_events(self, batch: WatchBatch) -> None:
        # Before the new events, which handlers and watches are about to read.
        self._compressor.compress_full_batch()
        changes = []
        for event in batch.events:
            row = event.kv
            self.row_count += -1 if event.deleted else row.version == 1
            if self.unreadable.pop(row.key, None) is not None:
                self.last_repair_revision = row.mod_revision
            old = self._entries.by_key.get(row.key)
            new = None if event.deleted else self._decode_entry(row, self.unreadable, old)
            if new is not None:
                self._entries.add(new)
                self._compressor.add(new)
                if old is None and self._sorted_keys is not None:
                    self._sorted_keys.add(row.key)
                if self.reports_only_view_changes and old is not None and old.view is new.view:
                    continue
            elif old is not None and (event.deleted or not self.keeps_last_readable):
                self._entries.remove(row.key)
                if self._sorted_keys is not None:
                    self._sorted_keys.remove(row.key)
            else:
                continue
            size_bytes = (old.row.value_size if old else 0) + (new.row.value_size if new else 0)
            changes.append(CacheEvent(row.mod_revision, old, new, size_bytes))
        self.loaded_revision = batch.revision
        if changes:
            self._count_change()
        self._history.append(changes, batch.revision)

    def _count_change(self) -> None:
        self.changes += 1
        if self.on_change is not None:
            self.on_change()

    def _decode_entry(
        self, row: KeyValue, unreadable: dict[bytes, str], old: Entry[V] | None = None
    ) -> Entry[V] | None:
        """Decode a stored key-value pair into a cache entry; None if it is unreadable.

        The history keeps both versions of an object. If their views are equal, they share one.
        """
        try:
            view = self._view(row)
            if old is not None and view == old.view:
                return Entry(self.row_to_cache(row), old.view, old.indexed)
            indexed = [
                (name, value) for name, values in self._indexes.items() for value in values(view)
            ]
        except Corrupt as error:
            _log.warning("an unreadable row is left out of the cache", reason=error.message)
            unreadable[row.key] = str(error.details.get("reason", error.message))
        except Exception as error:  # noqa: BLE001 - one row must not stop all later changes
            unreadable[row.key] = type(error).__name__
            _log.exception(
                "a row is left out of the cache: its view failed", key=escape_bytes(row.key)
            )
        else:
            return Entry(self.row_to_cache(row), view, _share_index_values(tuple(indexed)))
        return None

    def row_to_cache(self, row: KeyValue) -> KeyValue:
        """Return the part of a key-value pair to cache. Subclasses override it to save memory."""
        return row


@lru_cache(_SHARED_INDEX_VALUES_MAX)
def _share_index_values(indexed: tuple[tuple[str, str], ...]) -> tuple[tuple[str, str], ...]:
    """Return an equal tuple of a recent entry, if there is one: replicas have the same values."""
    return indexed


def _unknown_index_error(index: str) -> Internal:
    return Internal(f"there is no index {index}")
