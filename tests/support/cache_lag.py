"""Delays the events of all watch caches by up to `TEST_CACHE_LAG_MS`, as a busy store does.

A cache usually has a write before the next request arrives. Code and tests that rely on it fail
rarely, but with the delay they usually do. It differs between caches, so that one is ahead of
another. It applies to the tests' process and to forked servers.
"""

from __future__ import annotations

import asyncio
import os
import random  # noqa: TID251 - a seed would not make timing repeatable
import time
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from decube.objects.cache import Cache
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store, Watch
    from decube.store.types import WatchBatch, WatchRequest


class LaggingWatch:
    """A watch that returns each batch a fixed time after its arrival."""

    def __init__(self, watch: Watch, lag_s: float) -> None:
        self.request_progress = watch.request_progress
        self._watch = watch
        self._lag_s = lag_s
        self._arrived: asyncio.Queue[tuple[float, WatchBatch | Exception]] = asyncio.Queue()

    async def receive(self) -> None:
        """Queue the batches, and the exception that ends them."""
        try:
            while True:
                batch = await anext(self._watch)
                self._arrived.put_nowait((time.monotonic(), batch))
        except Exception as error:  # noqa: BLE001 - raised by `__anext__`
            self._arrived.put_nowait((time.monotonic(), error))

    def __aiter__(self) -> LaggingWatch:
        return self

    async def __anext__(self) -> WatchBatch:
        arrival_s, batch = await self._arrived.get()
        await asyncio.sleep(arrival_s + self._lag_s - time.monotonic())
        if isinstance(batch, Exception):
            raise batch
        return batch


class LaggingStore(DelegatingStore):
    """A store whose watches lag."""

    def __init__(self, store: Store, lag_s: float) -> None:
        super().__init__(store)
        self._lag_s = lag_s

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[LaggingWatch]:
        """Open a watch."""
        async with self._store.watch(request) as watch:
            lagging = LaggingWatch(watch, self._lag_s)
            receiver = asyncio.create_task(lagging.receive())
            try:
                yield lagging
            finally:
                receiver.cancel()
                await asyncio.wait([receiver])


def pytest_configure() -> None:
    """Give each later cache a lagging store, if the variable is set."""
    if not (lag_ms := int(os.environ.get("TEST_CACHE_LAG_MS", "0"))):
        return
    initialize = Cache.__init__

    def initialize_with_lag(cache: Cache, store: Store, *args: object, **options: object) -> None:
        lag_s = random.uniform(0.1, 1) * lag_ms / 1000  # noqa: S311 - not a secret
        initialize(cache, LaggingStore(store, lag_s), *args, **options)

    Cache.__init__ = initialize_with_lag
