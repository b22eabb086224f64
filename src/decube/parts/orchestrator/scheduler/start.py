"""Starts the scheduler with the first node or pod. NumPy is imported only then: it takes 20 MB."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING

from decube.kit.errors import Compacted
from decube.parts.orchestrator.model.kinds import kind_of

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.reconcile.supervisor import ControllerStatus


async def run_scheduler(
    resources: Registry,
    feeds: WatchCaches,
    clock: Clock,
    status: ControllerStatus | None = None,
) -> None:
    """Choose nodes for pods until cancelled. Only the leader may run it."""
    async with asyncio.TaskGroup() as tasks:
        waiting = [
            tasks.create_task(_wait_for_first(feeds.of(kind_of("v1", kind)).cache))
            for kind in ("Node", "Pod")
        ]
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        for task in waiting:
            task.cancel()
    # By a thread, because it takes longer than other tasks should wait.
    await asyncio.to_thread(import_module, "decube.parts.orchestrator.scheduler.scheduler")
    from decube.parts.orchestrator.scheduler.scheduler import Scheduler  # noqa: PLC0415

    await Scheduler(resources, feeds, clock, status).run()


async def _wait_for_first(cache: Cache[ObjectView]) -> None:
    """Return when a cache has an object."""
    await cache.wait_until_loaded()
    if not len(cache):
        with suppress(Compacted):
            await anext(cache.watch(cache.revision))
