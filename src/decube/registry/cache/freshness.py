"""Decides whether a watch cache is recent enough for a read, and lets it catch up."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.tasks import wait_at_most
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.objects.cache import Cache
    from decube.registry.storage.current_revision import CurrentRevisionReader
    from decube.registry.storage.selection import IndexedObjectFields

_PROGRESS_WAITS_S: Final = (0.005, 0.025, 0.22)
"""Each wait requests progress again: at the first request, a standby's copy can still be behind."""
_LOAD_WAIT_S_MAX: Final = 1.0
_log = structlog.get_logger("decube.cache")


class CacheFreshnessChecker:
    """Checks that a watch cache is recent enough for a read, like `waitUntilFreshAndBlock`."""

    def __init__(
        self,
        cache: Cache[IndexedObjectFields],
        revisions: CurrentRevisionReader,
        *,
        on_rollback: Callable[[], None],
    ) -> None:
        self.cache = cache
        self._revisions = revisions
        self._on_rollback = on_rollback
        self._missed_revision = Revision(0)

    def is_fresh_at_revision(self, revision: int) -> bool:
        """Return whether the cache can serve a read that must not be older than a revision."""
        return self.cache.has(Revision(revision)) and not self.cache.is_rolled_back

    @property
    def is_cache_likely_to_catch_up(self) -> bool:
        """Whether it is worth waiting for the watch cache to catch up with the store.

        False while the cache is loading, or still lacks a revision for which a wait timed out.
        """
        return self.is_fresh_at_revision(self._missed_revision)

    async def read_store_revision(self) -> Revision:
        """Return the store's current revision.

        Calls `on_rollback` if it is older than the watch cache's, as after an etcd restore.
        """
        load, cached = self.cache.loads, self.cache.revision
        current = await self._revisions.read()
        if current < cached and load == self.cache.loads and self.is_fresh_at_revision(cached):
            _log.warning(
                "the store went back in time: reads bypass the watch caches until they reload",
                revision=current,
                cached_revision=cached,
            )
            self._on_rollback()
        return current

    def bypass_cache_until_relist(self) -> None:
        """Stop serving reads from the watch cache until it relists, after a store rollback."""
        self.cache.is_rolled_back, self._missed_revision = True, Revision(0)

    async def wait_until_fresh(self, revision: Revision) -> bool:
        """Wait briefly for the cache to reach a revision, and return whether it has."""
        for wait_s in _PROGRESS_WAITS_S:
            if self.cache.revision < revision:
                await wait_at_most(self.cache.wait_until(revision), wait_s)
        if self.cache.revision < revision:
            self._missed_revision = revision
        return self.is_fresh_at_revision(revision)

    async def wait_until_loaded_and_fresh(self) -> bool:
        """Wait for the cache to load and catch up with the store, and return whether it has.

        Has a longer timeout, for listing one node's pods: the fallback reads all pods in the store.
        """
        revision = await self.read_store_revision()
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOAD_WAIT_S_MAX):
                await self.cache.wait_until_loaded()
                await self.cache.wait_until(revision)
        return self.is_fresh_at_revision(revision)
