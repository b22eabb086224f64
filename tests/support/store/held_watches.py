"""A store whose watches a test can hold back."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store, Watch
    from decube.store.types import WatchBatch, WatchRequest


class HoldingStore(DelegatingStore):
    """A store whose watches deliver only while `delivers` is set, as it is at first."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.delivers = asyncio.Event()
        self.delivers.set()

    def holds(self, _: WatchBatch) -> bool:
        """Return whether a batch waits for `delivers`. Subclasses let some pass."""
        return True

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Open a watch."""
        async with self._store.watch(request) as watch:
            yield _HeldWatch(watch, self)


class _HeldWatch:
    def __init__(self, watch: Watch, store: HoldingStore) -> None:
        self.request_progress = watch.request_progress
        self._watch, self._store = watch, store

    def __aiter__(self) -> _HeldWatch:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._watch)
        if self._store.holds(batch):
            await self._store.delivers.wait()
        return batch
