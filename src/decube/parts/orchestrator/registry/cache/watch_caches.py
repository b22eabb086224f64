"""The feeds of all kinds, each from its first use."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.supervision import run_supervised
from decube.parts.orchestrator.model.kinds import CUSTOM_RESOURCE_DEFINITIONS
from decube.parts.orchestrator.registry.cache.catalogue import Catalogue
from decube.parts.orchestrator.registry.cache.owner_graph import OwnerGraph
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.custom.definitions import Definitions
from decube.parts.orchestrator.usage.kinds import USAGE_KINDS

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store

_BEGIN_S_MAX: Final = 5.0


class WatchCaches:
    """Opens feeds while `run` runs. Versions of a kind that are stored together have their own."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.catalogue = Catalogue(USAGE_KINDS)
        self.owner_graph = OwnerGraph(store, self.catalogue)
        """Which objects own others. The controllers run it."""
        self._feeds: dict[tuple[str, str, str, bool], WatchCache] = {}
        self._opened: asyncio.Queue[WatchCache] = asyncio.Queue()
        self.definitions = Definitions(self.of(CUSTOM_RESOURCE_DEFINITIONS).cache)
        self.catalogue.custom_kinds = self.definitions.kinds

    def of(self, kind: ResourceKind) -> WatchCache:
        """Return the feed of a kind."""
        name = (kind.group_resource, kind.version, kind.kind, kind.is_namespaced)
        feed = self._feeds.get(name)
        if feed is None:
            feed = self._feeds[name] = WatchCache(self._store, kind)
            self._opened.put_nowait(feed)
        feed.kind = kind  # the definition of a custom kind can change
        return feed

    def unreadable(self) -> dict[bytes, ResourceKind]:
        """Return the keys of the unreadable rows that this server has seen, with their kinds."""
        keys = {key for feed in self._feeds.values() for key in feed.cache.unreadable}
        keys.update(self.owner_graph.unreadable())
        return {
            key: self.owner_graph.kind_of_key(key)
            for key in keys
            if self.owner_graph.is_served(key)
        }

    async def wait_until_synced(self, kind: ResourceKind) -> None:
        """Wait a moment until the feed of a kind has begun.

        Then clients can watch the kind from whatever they read or write next.
        """
        feed = self.of(kind)
        if not feed.has_synced:
            with suppress(TimeoutError):
                async with asyncio.timeout(_BEGIN_S_MAX):
                    await feed.wait_until_synced()

    async def run(self) -> None:
        """Run all feeds until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                feed = await self._opened.get()
                tasks.create_task(run_supervised(feed), name=feed.name)
