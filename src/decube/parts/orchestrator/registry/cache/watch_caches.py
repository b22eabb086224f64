"""The watch caches of all kinds, each started on first use."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.supervision import run_supervised
from decube.kit.tasks import wait_at_most
from decube.parts.orchestrator.model.kinds import CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.parts.orchestrator.registry.cache.catalogue import KindCatalogue
from decube.parts.orchestrator.registry.cache.owner_graph import OwnerGraph
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.custom.definitions import CustomKindProvider
from decube.parts.orchestrator.usage.kinds import USAGE_KINDS

if TYPE_CHECKING:
    from decube.store.protocol import Store

_SYNC_WAIT_S_MAX: Final = 5.0


class WatchCacheManager:
    """Creates and runs one watch cache per kind and version, like a `SharedInformerFactory`."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.catalogue = KindCatalogue(USAGE_KINDS)
        self.owner_graph = OwnerGraph(store, self.catalogue)
        """Run by the controller manager, so it is only current on the leader."""
        self._caches: dict[tuple[str, str, str, bool], WatchCache] = {}
        # The same caches by their current `kind`, which is the faster key.
        self._by_kind: dict[ResourceKind, WatchCache] = {}
        self._unstarted: asyncio.Queue[WatchCache] = asyncio.Queue()
        self.definitions = CustomKindProvider(self.for_kind(CUSTOM_RESOURCE_DEFINITIONS).cache)
        self.catalogue.custom_kinds_by_group = self.definitions.served_kinds_by_group
        self.definitions.cache.on_change = self.catalogue.invalidate

    def for_kind(self, kind: ResourceKind) -> WatchCache:
        """Return the watch cache of a kind, starting it if necessary."""
        return self._by_kind.get(kind) or self._get_or_create_cache(kind)

    def get_cache_if_started(self, kind: ResourceKind) -> WatchCache | None:
        """Return the watch cache of a kind if it has been started."""
        return self._by_kind.get(kind)

    def _get_or_create_cache(self, kind: ResourceKind) -> WatchCache:
        key = (kind.group_resource, kind.version, kind.kind, kind.is_namespaced)
        watch_cache = self._caches.get(key)
        if watch_cache is None:
            watch_cache = self._caches[key] = WatchCache(self.store, kind)
            self._unstarted.put_nowait(watch_cache)
        self._by_kind.pop(watch_cache.kind, None)  # the definition of a custom kind can change
        self._by_kind[kind] = watch_cache
        watch_cache.kind = kind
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
            while True:
                watch_cache = await self._unstarted.get()
                tasks.create_task(run_supervised(watch_cache), name=watch_cache.name)
