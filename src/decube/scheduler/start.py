"""Starts the scheduler lazily, so that a server without nodes and pods loads none of it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING

from decube.kit.errors import Compacted
from decube.kube.kinds import NODES, PODS

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.reconcile.supervisor import ControllerStatus
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
    from decube.registry.storage.selection import IndexedObjectFields


async def run_scheduler_once_node_or_pod_exists(
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
    status: ControllerStatus | None = None,
) -> None:
    """Wait until a Node or Pod exists, then run the scheduler until cancelled. Leader only."""
    await preload_scheduler(caches)
    from decube.scheduler.scheduler import run_scheduler_with_restarts  # noqa: PLC0415

    await run_scheduler_with_restarts(registry, caches, clock, status)


async def preload_scheduler(caches: WatchCacheManager) -> None:
    """Wait until a Node or Pod exists, then import the scheduler and start its watch caches."""
    async with asyncio.TaskGroup() as tasks:
        waiters = [
            tasks.create_task(_wait_for_first_cached_object(caches.for_kind(kind).cache))
            for kind in (NODES, PODS)
        ]
        await asyncio.wait(waiters, return_when=asyncio.FIRST_COMPLETED)
        for task in waiters:
            task.cancel()
    # In a thread, because the import would block the event loop for too long.
    await asyncio.to_thread(import_module, "decube.scheduler.scheduler")
    from decube.scheduler.event_handlers import WATCHED_KINDS  # noqa: PLC0415

    for kind in WATCHED_KINDS:
        caches.for_kind(kind)


async def _wait_for_first_cached_object(cache: Cache[IndexedObjectFields]) -> None:
    """Wait until a watch cache has at least one object."""
    await cache.wait_until_loaded()
    if not len(cache):
        with suppress(Compacted):
            await anext(cache.watch(cache.revision))
