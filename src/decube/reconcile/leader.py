"""Reconciles all objects of a kind, on the leader only.

The leader has the objects in a cache, and reconciles each of them when it changes and whenever the
function wants it again. Other servers only look now and then whether they lead. A server that has
lost the leadership notices it before it reconciles the next object; its writes must be conditional.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Generic

from decube.kit.clock import SystemClock
from decube.kit.errors import Compacted
from decube.objects.cache_entries import V
from decube.reconcile.loop import RETRIES, ReconcileLoop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.backoff import BackoffPolicy
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_entries import Entry

LOOK_S: Final = 5.0
"""How often a server looks whether it leads, while another one does."""
_SYSTEM_CLOCK: Final = SystemClock()


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderController(Generic[V]):
    """A reconcile function as in `ReconcileLoop`, for the entries of a cache.

    `open_cache` makes the cache for a term, and `is_leader` returns whether this server leads.
    """

    name: str
    open_cache: Callable[[], Cache[V]]
    reconcile: Callable[[Entry[V]], Awaitable[float | None]]
    is_leader: Callable[[], bool]
    workers: int = 1
    retries: BackoffPolicy = RETRIES
    clock: Clock = _SYSTEM_CLOCK

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            if self.is_leader():
                await self._lead()
            await self.clock.sleep(LOOK_S)

    async def _lead(self) -> None:
        """Reconcile until another server leads."""
        cache = self.open_cache()
        is_over = asyncio.Event()

        async def reconcile(key: bytes) -> float | None:
            entry = cache.get(key)
            if entry is None:
                return None
            if not self.is_leader():
                is_over.set()
                return None
            return await self.reconcile(entry)

        controller = ReconcileLoop(
            self.name, reconcile, workers=self.workers, retries=self.retries, clock=self.clock
        )
        async with asyncio.TaskGroup() as tasks:
            work = [
                tasks.create_task(cache.run(), name=f"{self.name}-cache"),
                tasks.create_task(controller.run(), name=f"{self.name}-controller"),
                tasks.create_task(_follow(cache, controller), name=f"{self.name}-changes"),
                tasks.create_task(_wait(is_over), name=f"{self.name}-term"),
            ]
            await asyncio.wait(work, return_when=asyncio.FIRST_COMPLETED)
            for task in work:
                task.cancel()


async def _wait(event: asyncio.Event) -> None:
    await event.wait()


async def _follow(cache: Cache[V], controller: ReconcileLoop[bytes]) -> None:
    """Have each object reconciled when it changes."""
    while True:
        await cache.wait_until_loaded()
        seen = cache.revision
        for entry in cache.entries():
            controller.add(entry.row.key)
        try:
            async for events in cache.watch(seen):
                for event in events:
                    if event.after is not None:
                        controller.add(event.after.row.key)
        except Compacted:
            continue
