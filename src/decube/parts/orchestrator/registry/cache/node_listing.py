"""Serves the kubelets' pod LISTs, which select by `spec.nodeName`, from a watch cache index."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.storage.containerless_pods import POD_KEY_PREFIX
from decube.parts.orchestrator.registry.storage.listing import CHUNK_BYTES, ListIterator
from decube.store.types import LATEST, KeyRange, KeyValue, RangeRequest, RangeResult, Revision

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
    from decube.parts.orchestrator.registry.storage.listing import ListParameters
    from decube.store.protocol import Store

_CACHE_WAIT_S_MAX: Final = 1.0


def open_list_iterator(
    store: Store, watch_cache: WatchCache, query: ListParameters
) -> ListIterator:
    """Return an iterator for a LIST request. Raises `StatusError` for a bad `continue` token."""
    is_latest = query.revision == LATEST and not query.token
    if (
        is_latest
        and watch_cache.kind.key_prefix == POD_KEY_PREFIX
        and query.selection.exact_match_value_of_field("spec.nodeName")
    ):
        return _PodsOnNodeListIterator(store, watch_cache, query)
    return ListIterator(store, watch_cache.kind, query, watch_cache.cache)


class _PodsOnNodeListIterator(ListIterator):
    """Lists one node's pods from the watch cache, after the cache catches up with the store."""

    def __init__(self, store: Store, watch_cache: WatchCache, query: ListParameters) -> None:
        super().__init__(store, watch_cache.kind, query, watch_cache.cache)
        self._pods = watch_cache.cache
        self._node = query.selection.exact_match_value_of_field("spec.nodeName")
        self._rows: list[KeyValue] | None = None

    async def _read_next_range(self) -> RangeResult:
        if self._rows is None and self.revision == LATEST:
            self._rows = await self._node_pods_from_cache()
        if self._rows is None:
            return await super()._read_next_range()
        page, size = [], 0
        while self._rows and size < CHUNK_BYTES:
            page.append(self._rows.pop())
            size += len(page[-1].value)
        count = len(page) + len(self._rows)
        return RangeResult(Revision(self.revision), tuple(page), count, more=bool(self._rows))

    async def _node_pods_from_cache(self) -> list[KeyValue] | None:
        """Return the node's pods by descending key; None if the watch cache lags too far behind."""
        newest = await self._store.range(RangeRequest(range=KeyRange(b"\0"), count_only=True))
        try:
            async with asyncio.timeout(_CACHE_WAIT_S_MAX):
                await self._pods.wait_until_loaded()
                await self._pods.wait_until(newest.revision)
        except TimeoutError:
            return None
        self.revision = self._pods.revision
        start, end = self._keys.key, self._keys.end
        on_node = (entry.row for entry in self._pods.select("node", self._node))
        rows = (row for row in on_node if start <= row.key < end)
        return sorted(rows, key=lambda row: row.key, reverse=True)
