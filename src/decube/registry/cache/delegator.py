"""Serves a GET or LIST from the watch cache or from the store, like upstream's `CacheDelegator`.

Objects come from this server's cache where possible: etcd or a standby's primary is shared by all
servers, and the embedded store has its values on disk. A primary always reads consistently, and
gets a single object from its embedded store, which is cheaper.

    request                              the store is asked for
    `resourceVersion` 0, or a cached one nothing
    consistent LIST                      its revision, and the progress of the cache's watch
    consistent GET                       the same if several run at once, otherwise the object
    `continue`, or `Exact`               whether it has compacted the revision

Whatever the cache cannot serve exactly as the store would, the store serves, also from the middle
of a list on. With every store, selectors use the cache's indexes (`indexed_listing.py`).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.tasks import cooperative_batches, run_all, wait_at_most
from decube.kube.kinds import SECRETS
from decube.registry.cache.freshness import CacheFreshnessChecker
from decube.registry.cache.indexed_listing import (
    IndexedListIterator,
    can_list_from_index,
    node_name_from_field_selector,
)
from decube.registry.cache.snapshot import WatchCacheSnapshot
from decube.registry.storage.current_revision import CurrentRevisionReader
from decube.registry.storage.listing import ListIterator
from decube.registry.storage.rows import read_stored_object
from decube.registry.storage.stored_versions import is_in_dropped_version, require_defined_version
from decube.registry.storage.versioned_store import store_with_version_conversion
from decube.store.revisions import EMPTY_READ
from decube.store.types import LATEST
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection

    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.watch_cache import WatchCache
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.listing import ListParameters
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeRequest, RangeResult, Revision

_DIRECT_GETS_MAX: Final = 1
"""The revision and the progress take two round trips, the object one. So only a batch gains."""
_SCAN_BATCH_SIZE: Final = 256
_CATCH_UP_S_MAX: Final = 5.0


class CacheDelegator:
    """Serves GET and LIST requests from the watch cache or from the store.

    `revision_min` is the oldest revision that a request accepts; None asks for a consistent read.
    """

    def __init__(
        self,
        store: NodeLeaseStore,
        watch_caches: WatchCacheManager,
        converter: CustomResourceConverter | None,
        is_store_remote: Callable[[], bool],
    ) -> None:
        self._store = store
        self._watch_caches = watch_caches
        self._converter = converter
        self._is_store_remote = is_store_remote
        self._revisions = CurrentRevisionReader(store)
        self._freshness: dict[WatchCache, CacheFreshnessChecker] = {}
        self._gets_in_flight: Counter[WatchCache] = Counter()
        self._reports_progress: bool | None = None
        self._dropped: dict[WatchCache, tuple[ResourceKind, list[bytes]]] = {}
        """The keys of the objects in a dropped version, found once for each change of a CRD."""
        watch_caches.on_sweep.append(self._forget_stopped_caches)

    def _forget_stopped_caches(self) -> None:
        for stopped in self._freshness.keys() - self._watch_caches.started_caches():
            del self._freshness[stopped]
        for stopped in self._dropped.keys() - self._watch_caches.started_caches():
            del self._dropped[stopped]
        self._gets_in_flight = +self._gets_in_flight  # without zero counts

    def can_serve_without_store_read(
        self, watch_cache: WatchCache, revision_min: int | None
    ) -> bool:
        """Return whether the watch cache serves a read on its own, without querying the store."""
        return (
            revision_min is not None
            and self._is_store_remote()
            and self._get_freshness_checker(watch_cache).is_fresh_at_revision(revision_min)
        )

    async def get(
        self, watch_cache: WatchCache, namespace: str, name: str, revision_min: int | None
    ) -> KeyValue:
        """Read one object. Raises `StatusError` if it is missing or undecodable."""
        kind = watch_cache.kind
        is_concurrent = self._gets_in_flight[watch_cache] >= _DIRECT_GETS_MAX
        # The cache has Secrets decrypted.
        is_batched = is_concurrent and (self._is_store_remote() or kind is SECRETS)
        if is_batched or self.can_serve_without_store_read(watch_cache, revision_min):
            store = self._new_cache_backed_store(watch_cache, revision_min)
        else:
            store = store_with_version_conversion(self._store, kind, self._converter)
        self._gets_in_flight[watch_cache] += 1
        try:
            return await read_stored_object(store, kind, namespace, name)
        finally:
            self._gets_in_flight[watch_cache] -= 1

    async def find_fresh_caches(self, kinds: Collection[ResourceKind]) -> set[ResourceKind]:
        """Wait briefly for caches to catch up with the store, and return the kinds that have."""
        caches = [self._watch_caches.for_kind(kind) for kind in kinds]
        checkers = [self._get_freshness_checker(watch_cache) for watch_cache in caches]
        # The most recent cache is the one that would show a rollback of the store.
        newest = max(checkers, key=lambda checker: checker.cache.revision)
        revision = await newest.read_store_revision()
        lagging = {checker for checker in checkers if not checker.cache.has(revision)}

        async def catch_up(checker: CacheFreshnessChecker) -> None:
            # An old etcd only confirms the content, so the cache's revision can remain lower.
            await checker.cache.wait_until(revision)
            lagging.remove(checker)

        if lagging:
            await wait_at_most(run_all(*map(catch_up, list(lagging))), _CATCH_UP_S_MAX)
        return {
            watch_cache.kind
            for watch_cache, checker in zip(caches, checkers, strict=True)
            if watch_cache.has_synced
            and checker not in lagging
            and checker.is_fresh_at_revision(checker.cache.revision)
        }

    async def require_defined_versions(
        self, watch_cache: WatchCache, query: ListParameters
    ) -> None:
        """Raise `StatusError` if a list or watch covers an object whose version its CRD dropped.

        A long response could no longer report this when it comes to the object.
        """
        kind, cache = query.selection.kind, watch_cache.cache
        if kind.custom is None or not watch_cache.has_synced:
            return
        scanned_kind, keys = self._dropped.get(watch_cache, (None, []))
        if scanned_kind is not kind:
            keys = []
            async for batch in cooperative_batches(cache.entries(), _SCAN_BATCH_SIZE):
                keys += (entry.row.key for entry in batch if is_in_dropped_version(kind, entry.row))
            self._dropped[watch_cache] = kind, keys
        prefix, single_key = query.key_prefix.encode(), query.single_object_key
        for key in keys:
            if key.startswith(prefix) and single_key in (b"", key) and (entry := cache.get(key)):
                require_defined_version(kind, entry.row)

    def new_list_iterator(
        self, watch_cache: WatchCache, query: ListParameters, revision_min: int | None
    ) -> ListIterator:
        """Return an iterator for a LIST. Raises `StatusError` for a bad `continue` token."""
        store = self._new_cache_backed_store(watch_cache, revision_min)
        if not can_list_from_index(query):
            return ListIterator(store, watch_cache.kind, query, watch_cache.cache)

        async def wait_until_fresh() -> bool:
            if self.can_serve_without_store_read(watch_cache, revision_min):
                return True
            if node_name_from_field_selector(query.selection):
                return await self._get_freshness_checker(watch_cache).wait_until_loaded_and_fresh()
            return await self._wait_for_cache(watch_cache, LATEST)

        return IndexedListIterator(store, query, watch_cache.cache, wait_until_fresh)

    def _new_cache_backed_store(self, watch_cache: WatchCache, revision_min: int | None) -> Store:
        take_snapshot = partial(self._take_cache_snapshot_if_fresh, watch_cache, revision_min)
        store = _WatchCacheSnapshotStore(self._store, take_snapshot)
        return store_with_version_conversion(store, watch_cache.kind, self._converter)

    async def _take_cache_snapshot_if_fresh(
        self, watch_cache: WatchCache, revision_min: int | None, revision: Revision
    ) -> WatchCacheSnapshot | None:
        """Return a snapshot for a read at `revision`, or None if the cache lags."""
        is_fresh = (
            revision == LATEST and self.can_serve_without_store_read(watch_cache, revision_min)
        ) or await self._wait_for_cache(watch_cache, revision)
        cache = watch_cache.cache
        return WatchCacheSnapshot(cache, revision or cache.revision) if is_fresh else None

    async def _wait_for_cache(self, watch_cache: WatchCache, revision: Revision) -> bool:
        """Wait briefly for the cache to reach a revision or the latest; return whether it has."""
        freshness = self._get_freshness_checker(watch_cache)
        if (
            not freshness.is_cache_likely_to_catch_up
            or not await self._store_supports_progress_notify()
        ):
            return False
        if revision == LATEST:
            needed = await freshness.read_store_revision()
        else:
            # Raises `Compacted`: a token expires at the same time on every server.
            await self._store.range(msgspec.structs.replace(EMPTY_READ, revision=revision))
            needed = revision
        return await freshness.wait_until_fresh(needed)

    async def _store_supports_progress_notify(self) -> bool:
        if self._reports_progress is None:
            self._reports_progress = (await self._store.status()).reports_progress
        return self._reports_progress

    def _get_freshness_checker(self, watch_cache: WatchCache) -> CacheFreshnessChecker:
        if watch_cache not in self._freshness:
            self._freshness[watch_cache] = CacheFreshnessChecker(
                watch_cache.cache, self._revisions, on_rollback=self._bypass_caches_until_relist
            )
        return self._freshness[watch_cache]

    def _bypass_caches_until_relist(self) -> None:
        # A cache cannot notice a rollback itself once the store has passed its revision again.
        for watch_cache in self._watch_caches.started_caches():
            self._get_freshness_checker(watch_cache).bypass_cache_until_relist()


class _WatchCacheSnapshotStore(DelegatingStore):
    """Serves one request's reads from a watch cache snapshot, or else from the real store."""

    def __init__(
        self,
        store: NodeLeaseStore,
        take_snapshot: Callable[[Revision], Awaitable[WatchCacheSnapshot | None]],
    ) -> None:
        super().__init__(store)
        self._leases = store
        self._take_snapshot = take_snapshot
        self._is_first_read = True
        self._snapshot: WatchCacheSnapshot | None = None

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a range of keys. Later pages must ask for the revision of the first one."""
        if self._is_first_read:
            self._is_first_read = False
            self._snapshot = await self._take_snapshot(request.revision)
        else:
            await asyncio.sleep(0)  # a long list must not block the event loop
        result = None if self._snapshot is None else self._snapshot.range(request)
        if result is None:
            self._snapshot = None
            return await self._store.range(request)
        return self._leases.with_in_memory_renewals(result)
