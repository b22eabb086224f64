"""Confirms that a cache is current, on a store that does not report watch progress on request.

An etcd before 3.4.25 and 3.5.8 reports it only every 10 minutes. But if no key of the range was
written after the cache's revision, and the number of keys is the same, then the cache equals the
store. One read-only transaction checks both.

The cache's own revision does not advance: the events of a key that was created and deleted in
between can still arrive, and its watches must get them. They end the confirmation.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from decube.kit.errors import DecubeError
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    RangeRequest,
    RangeResult,
    Txn,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.store.protocol import Store
    from decube.store.types import KeyRange, Revision


class ComparedCache(Protocol):
    """What a comparison reads of a `Cache`."""

    @property
    def keys(self) -> KeyRange:
        """The range that is cached."""

    @property
    def revision(self) -> Revision:
        """The revision up to which the cache has all changes."""

    @property
    def row_count(self) -> int:
        """The number of keys in the range at that revision."""


class CacheComparer:
    """Compares a cache with its store during one watch. Concurrent callers share the result."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._lock = asyncio.Lock()
        self._reports_progress: bool | None = None
        # At these revisions the cache and the store were equal.
        self._cache_revision = self._store_revision = 0

    def confirms(self, cache: ComparedCache, revision: Revision) -> bool:
        """Return whether the cache is known to equal the store at a revision or a later one."""
        return self._cache_revision == cache.revision and self._store_revision >= revision

    async def compare(self, cache: ComparedCache, revision: Revision) -> None:
        """Try to confirm a revision, unless the store reports progress or is being compared."""
        if self._reports_progress or self._lock.locked():
            return
        with suppress(DecubeError):  # The caller tries again, and the watch reports the store.
            async with self._lock:
                if self._reports_progress is None:
                    self._reports_progress = (await self._store.status()).reports_progress
                if not self._reports_progress and not self.confirms(cache, revision):
                    await self._compare_with_store(cache)

    async def _compare_with_store(self, cache: ComparedCache) -> None:
        cached = cache.revision
        is_current, store_revision = await compare_with_store(self._store, (cache,))
        if is_current:
            self._cache_revision, self._store_revision = cached, store_revision


async def compare_with_store(
    store: Store, caches: Sequence[ComparedCache]
) -> tuple[bool, Revision]:
    """Return whether the caches had all changes, and the revision of the store."""
    cached_counts = [cache.row_count for cache in caches]
    unchanged = tuple(
        Compare(cache.keys, CompareTarget.MOD_REVISION, CompareOperator.LESS, cache.revision + 1)
        for cache in caches
    )
    reads = tuple(RangeRequest(range=cache.keys, count_only=True) for cache in caches)
    result = await store.txn(Txn(compares=unchanged, success=reads))
    counts = [part.count for part in result.results if isinstance(part, RangeResult)]
    return result.succeeded and counts == cached_counts, result.revision
