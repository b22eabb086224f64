"""Objects in a store whose changes are reviewed by policies and webhooks."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from tests.support.stores import embedded

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.cache.listers import Listers
from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

MAPS = kind_of("v1", "ConfigMap")
ADMISSION_API_VERSION = "admissionregistration.k8s.io/v1"


@asynccontextmanager
async def registry_with_admission() -> AsyncIterator[Registry]:
    """Return the objects of a new store, with the namespace `default`."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        feeds, clock = WatchCaches(store), SystemClock()
        running = tasks.create_task(feeds.run())
        resources = Registry(store, clock, RandomIds(), listers=Listers(store, feeds, clock))
        namespace = {"metadata": {"name": "default"}}
        await resources.create(kind_of("v1", "Namespace"), namespace, WriteOptions())
        yield resources
        running.cancel()
