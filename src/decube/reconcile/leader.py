"""Reconciles all objects of a kind, on the leader only.

The leader caches the objects, and reconciles each one when it changes or is requeued. The other
servers poll whether they have become the leader. A server that has lost the leadership notices it
only before the next reconciliation, so its writes must be conditional.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.kit.clock import Clock, SystemClock
from decube.objects.cache_storage import Entry
from decube.reconcile.informer import EntryChange, list_and_watch
from decube.reconcile.loop import RETRIES, ReconcileLoop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.kit.backoff import BackoffPolicy
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry

LEADER_POLL_S: Final = 5.0
"""How often a follower checks whether it has become the leader."""
_SYSTEM_CLOCK: Final = SystemClock()


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderController[V]:
    """Reconciles all objects in a watch cache, but only while this server is the leader.

    `open_cache` creates a new cache for each term of leadership.
    """

    name: str
    open_cache: Callable[[], Cache[V]]
    reconcile: Callable[[Entry[V]], Awaitable[float | None]]
    is_leader: Callable[[], bool]
    workers: int = 1
    retries: BackoffPolicy = RETRIES
    clock: Clock = _SYSTEM_CLOCK

    async def run(self) -> None:
        """Reconcile whenever this server is the leader, until cancelled."""
        while True:
            if self.is_leader():
                await self._reconcile_while_leader()
            await self.clock.sleep(LEADER_POLL_S)

    async def _reconcile_while_leader(self) -> None:
        """Reconcile until this server loses the leadership."""
        cache = self.open_cache()
        leadership_lost = asyncio.Event()

        async def reconcile(key: bytes) -> float | None:
            entry = cache.get(key)
            if entry is None:
                return None
            if not self.is_leader():
                leadership_lost.set()
                return None
            return await self.reconcile(entry)

        loop = ReconcileLoop(
            self.name, reconcile, workers=self.workers, retries=self.retries, clock=self.clock
        )

        def enqueue(changes: Iterable[EntryChange[V]]) -> None:
            for _, new in changes:
                if new is not None:
                    loop.add(new.row.key)

        async with asyncio.TaskGroup() as tasks:
            work: list[asyncio.Task[object]] = [
                tasks.create_task(cache.run(), name=f"{self.name}-cache"),
                tasks.create_task(loop.run(), name=f"{self.name}-controller"),
                tasks.create_task(list_and_watch(cache, enqueue), name=f"{self.name}-changes"),
                tasks.create_task(leadership_lost.wait(), name=f"{self.name}-term"),
            ]
            await asyncio.wait(work, return_when=asyncio.FIRST_COMPLETED)
            for task in work:
                task.cancel()
