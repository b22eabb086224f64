"""A registry on an embedded store, with admission plugins, policies and webhooks."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kube.kinds import NAMESPACES
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.access.guard import Guard
    from decube.store.protocol import Store

ADMISSION_API_VERSION = "admissionregistration.k8s.io/v1"


@asynccontextmanager
async def registry_with_admission(guard: Guard | None = None) -> AsyncIterator[Registry]:
    """Yield a registry on a new store that has the namespace `default`."""
    async with embedded() as store, registry_on(store, guard) as registry:
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        yield registry


@asynccontextmanager
async def registry_on(store: Store, guard: Guard | None = None) -> AsyncIterator[Registry]:
    """Yield a registry with watch caches of its own, as each server of a store has."""
    async with asyncio.TaskGroup() as tasks:
        watch_caches, clock = WatchCacheManager(store), SystemClock()
        running = tasks.create_task(watch_caches.run())
        yield Registry(
            store, clock, RandomIds(), listers=ObjectLister(store, watch_caches, clock), guard=guard
        )
        running.cancel()
