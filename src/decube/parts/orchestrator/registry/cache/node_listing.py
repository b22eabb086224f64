"""Lists the pods of a node without reading those of all others, as each agent does at its start."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.storage.listing import PIECE_BYTES, Listing
from decube.parts.orchestrator.registry.storage.records import ROOT
from decube.store.types import LATEST, KeyRange, RangeRequest, RangeResult, Revision

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
    from decube.parts.orchestrator.registry.storage.listing import ListQuery
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_BEHIND_S_MAX: Final = 1.0


def open_listing(store: Store, feed: WatchCache, query: ListQuery) -> Listing:
    """Return the list of a query. Raises `Refused` for a wrong token."""
    is_new = query.revision == LATEST and not query.token
    if is_new and feed.kind.key_prefix == ROOT and query.selection.value_of("spec.nodeName"):
        return _NodeListing(store, feed, query)
    return Listing(store, feed.kind, query, feed.cache)


class _NodeListing(Listing):
    """Finds the pods in the cache, once it has all that was written before the request."""

    def __init__(self, store: Store, feed: WatchCache, query: ListQuery) -> None:
        super().__init__(store, feed.kind, query, feed.cache)
        self._cache = feed.cache
        self._node = query.selection.value_of("spec.nodeName")
        self._found: list[KeyValue] | None = None

    async def _read(self) -> RangeResult:
        if self._found is None and self.revision == LATEST:
            self._found = await self._find()
        if self._found is None:
            return await super()._read()
        page, size = [], 0
        while self._found and size < PIECE_BYTES:
            page.append(self._found.pop())
            size += len(page[-1].value)
        count = len(page) + len(self._found)
        return RangeResult(Revision(self.revision), tuple(page), count, more=bool(self._found))

    async def _find(self) -> list[KeyValue] | None:
        """Return all pods of the node, the first one last; None if the cache is not current."""
        newest = await self._store.range(RangeRequest(range=KeyRange(b"\0"), count_only=True))
        try:
            async with asyncio.timeout(_BEHIND_S_MAX):
                await self._cache.wait_until_loaded()
                await self._cache.wait_until(newest.revision)
        except TimeoutError:
            return None
        self.revision = self._cache.revision
        start, end = self._keys.key, self._keys.end
        found = (entry.row for entry in self._cache.select("node", self._node))
        rows = (row for row in found if start <= row.key < end)
        return sorted(rows, key=lambda row: row.key, reverse=True)
