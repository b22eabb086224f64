"""The watch caches of all kinds, each started on first use and stopped after its CRD is gone."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import DecubeError
from decube.kit.supervision import run_supervised
from decube.kit.tasks import wait_at_most
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.kube.usage.kinds import USAGE_KINDS
from decube.registry.cache.catalogue import KindCatalogue
from decube.registry.cache.owner_graph import OwnerGraph
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.custom.definitions import CustomKindProvider

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.metadata import Object
    from decube.store.protocol import Store

_SYNC_WAIT_S_MAX: Final = 5.0
_SWEEP_INTERVAL_S: Final = 60.0
_CacheKey = tuple[str, str, str, bool]


class WatchCacheManager:
    """Creates and runs one watch cache per kind and version, like a `SharedInformerFactory`."""

    def __init__(self, store: Store, built_in_definitions: Sequence[Object] = ()) -> None:
        self.store = store
        self.catalogue = KindCatalogue(USAGE_KINDS)
        self.owner_graph = OwnerGraph(store, self.catalogue)
        """Run by the controller manager, so it is only current on the leader."""
        self._caches: dict[_CacheKey, WatchCache] = {}
        # The same caches by their current `kind`, which is the faster key.
        self._by_kind: dict[ResourceKind, WatchCache] = {}
        self._unstarted: asyncio.Queue[WatchCache] = asyncio.Queue()
        self._tasks: dict[WatchCache, asyncio.Task[None]] = {}
        self.on_sweep: list[Callable[[], None]] = []
        """Called periodically, to drop other state of kinds that are no longer served."""
        stored_definitions = self.for_kind(CUSTOM_RESOURCE_DEFINITIONS).cache
        self.definitions = CustomKindProvider(stored_definitions, built_in_definitions)
        self.catalogue.custom_kinds_by_group = self.definitions.served_kinds_by_group
        self.definitions.cache.on_change = self._on_crd_change
        self._crd_changed = asyncio.Event()

    def _on_crd_change(self) -> None:
        self.catalogue.invalidate()
        self.drain_outdated_watches_soon()

    def for_kind(self, kind: ResourceKind) -> WatchCache:
        """Return the watch cache of a kind, starting it if necessary."""
        return self._by_kind.get(kind) or self._get_or_create_cache(kind)

    def get_cache_if_started(self, kind: ResourceKind) -> WatchCache | None:
        """Return the watch cache of a kind if it has been started."""
        return self._by_kind.get(kind)

    def _get_or_create_cache(self, kind: ResourceKind) -> WatchCache:
        key = _cache_key(kind)
        watch_cache = self._caches.get(key)
        if watch_cache is None:
            watch_cache = self._caches[key] = WatchCache(self.store, kind)
            self._unstarted.put_nowait(watch_cache)
        elif not self.is_watch_outdated(kind, has_events=True):
            # Events follow a changed CRD, but not a slow request that still has its old definition.
            self._by_kind.pop(watch_cache.kind, None)
            watch_cache.kind = kind
        self._by_kind[watch_cache.kind] = watch_cache
        return watch_cache

    def started_caches(self) -> list[WatchCache]:
        """Return the watch caches of the kinds that have been used."""
        return list(self._caches.values())

    def unreadable_object_keys(self) -> dict[bytes, ResourceKind]:
        """Return the key and kind of each undecodable stored object that this server has seen."""
        keys = {
            key for watch_cache in self._caches.values() for key in watch_cache.cache.unreadable
        }
        keys.update(self.owner_graph.unreadable_object_keys())
        return {
            key: self.owner_graph.kind_of_storage_key(key)
            for key in keys
            if self.owner_graph.is_key_of_served_kind(key)
        }

    async def wait_until_synced(self, kind: ResourceKind) -> None:
        """Wait up to five seconds for a kind's watch cache to load its initial list."""
        watch_cache = self.for_kind(kind)
        if not watch_cache.has_synced:
            await wait_at_most(watch_cache.wait_until_synced(), _SYNC_WAIT_S_MAX)

    async def run(self) -> None:
        """Run all watch caches until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._drain_watches_of_changed_crds(), name="crd-watch-drainer")
            tasks.create_task(self._sweep_periodically(), name="watch-cache-sweeper")
            while True:
                watch_cache = await self._unstarted.get()
                task = tasks.create_task(run_supervised(watch_cache), name=watch_cache.name)
                self._tasks[watch_cache] = task

    async def _sweep_periodically(self) -> None:
        while True:
            await asyncio.sleep(_SWEEP_INTERVAL_S)
            self.sweep()

    def sweep(self) -> None:
        """Stop the caches of kinds that are not served, and were unused since the last sweep."""
        served = set(map(_cache_key, self.catalogue.custom_kinds()))
        for watch_cache in list(self._tasks):
            kind = watch_cache.kind
            if kind.custom is None or _cache_key(kind) in served or watch_cache.watchers():
                continue
            if not watch_cache.has_synced:  # A request that waits for the load would never end.
                continue
            # A request may still use the cache. `for_kind` puts it back.
            if self._by_kind.pop(kind, None) is None:
                del self._caches[_cache_key(kind)]
                self._tasks.pop(watch_cache).cancel()
        for callback in self.on_sweep:
            callback()

    def is_watch_outdated(self, kind: ResourceKind, *, has_events: bool = False) -> bool:
        """Return whether a watch must end because its CRD was changed or deleted.

        Otherwise its events would be pruned with an old schema, or converted by an old webhook.
        """
        if (old := kind.custom) is None:
            return False
        served = self.catalogue.resolve_group_version_resource(
            kind.group, kind.version, kind.resource
        )
        if served is None or (new := served.custom) is None:
            return not has_events  # No later watch could get the last deletions.
        return new.spec_identity != old.spec_identity

    def drain_outdated_watches_soon(self) -> None:
        """End the watches whose CRD has changed, once their caches have the events until then."""
        self._crd_changed.set()

    async def _drain_watches_of_changed_crds(self) -> None:
        while True:
            await self._crd_changed.wait()
            self._crd_changed.clear()
            for watch_cache in self.started_caches():
                watchers = watch_cache.watchers() if watch_cache.kind.custom else ()
                if outdated := [watch for watch in watchers if self.is_watch_outdated(watch.kind)]:
                    # If the cache lags or the store fails, a watch ends at its next bookmark.
                    with suppress(TimeoutError, DecubeError):
                        async with asyncio.timeout(_SYNC_WAIT_S_MAX):
                            await watch_cache.cache.wait_until(self.definitions.cache.revision)
                        for watcher in outdated:
                            watcher.drain()


def _cache_key(kind: ResourceKind) -> _CacheKey:
    return kind.group_resource, kind.version, kind.kind, kind.is_namespaced
