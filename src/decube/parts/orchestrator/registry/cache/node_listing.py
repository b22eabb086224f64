"""Serves the kubelets' pod LISTs, which select by `spec.nodeName`, from a watch cache index."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.storage.containerless_pods import POD_KEY_PREFIX
from decube.parts.orchestrator.registry.storage.listing import CHUNK_BYTES, ListIterator
from decube.store.types import LATEST, KeyValue, RangeResult, Revision

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cache.freshness import CacheFreshnessChecker
    from decube.parts.orchestrator.registry.storage.listing import ListParameters
    from decube.store.protocol import Store

_CACHE_WAIT_S_MAX: Final = 1.0
"""Longer than for other lists, because the store would have to send the pods of all nodes."""


def is_node_scoped_pod_list(query: ListParameters) -> bool:
    """Return whether a LIST is for the first page of one node's current pods."""
    return (
        query.revision == LATEST
        and not query.token
        and query.selection.kind.key_prefix == POD_KEY_PREFIX
        and bool(query.selection.exact_match_value_of_field("spec.nodeName"))
    )


class NodeScopedPodListIterator(ListIterator):
    """Serves a LIST of one node's pods from the watch cache, once the cache has caught up."""

    def __init__(
        self,
        store: Store,
        query: ListParameters,
        freshness: CacheFreshnessChecker,
        *,
        is_fresh: bool,
    ) -> None:
        super().__init__(store, query.selection.kind, query, freshness.cache)
        self._pods = freshness.cache
        self._freshness = freshness
        self._is_fresh = is_fresh
        self._node = query.selection.exact_match_value_of_field("spec.nodeName")
        self._rows: list[KeyValue] | None = None

    async def _read_unfiltered_chunk(self) -> RangeResult:
        if self._rows is None and self.revision == LATEST:
            self._rows = await self._node_pods_from_cache()
        if self._rows is None:
            return await super()._read_unfiltered_chunk()
        page, size = [], 0
        while self._rows and size < CHUNK_BYTES:
            page.append(self._rows.pop())
            size += len(page[-1].value)
        count = len(page) + len(self._rows)
        return RangeResult(Revision(self.revision), tuple(page), count, more=bool(self._rows))

    async def _node_pods_from_cache(self) -> list[KeyValue] | None:
        """Return the node's pods by descending key; None if the watch cache lags too far behind."""
        if not self._is_fresh and not await self._wait_until_cache_fresh():
            return None
        self.revision = self._pods.revision
        start, end = self._keys.key, self._keys.end
        on_node = (entry.row for entry in self._pods.select("node", self._node))
        rows = (row for row in on_node if start <= row.key < end)
        return sorted(rows, key=lambda row: row.key, reverse=True)

    async def _wait_until_cache_fresh(self) -> bool:
        revision = await self._freshness.read_store_revision()
        with suppress(TimeoutError):
            async with asyncio.timeout(_CACHE_WAIT_S_MAX):
                await self._pods.wait_until_loaded()
                await self._pods.wait_until(revision)
        return self._freshness.is_fresh_at_revision(revision)
