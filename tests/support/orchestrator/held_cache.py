"""A registry with watch caches, of which a test holds one back until somebody waits for it."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.runner import ControllerRunner
from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import NAMESPACES, ResourceKind
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object, ObjectKey
    from decube.store.protocol import Store, Watch
    from decube.store.types import WatchBatch, WatchRequest


class HeldWatch:
    """A watch that delivers only while `is_open` is set. A request for progress sets it."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self.is_holding = asyncio.Event()
        self.is_open = asyncio.Event()
        self.is_open.set()
        self.on_progress_request = self.is_open.set
        self.held_after_revision = 0

    def request_progress(self) -> None:
        """Catch up with the store."""
        self.on_progress_request()
        self._watch.request_progress()

    def __aiter__(self) -> HeldWatch:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._watch)
        if batch.revision > self.held_after_revision:
            self.is_holding.set()
            await self.is_open.wait()
            self.is_holding.clear()
        return batch


class _HoldingStore(DelegatingStore):
    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.watches: dict[bytes, HeldWatch] = {}

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[HeldWatch]:
        async with self._store.watch(request) as watch:
            self.watches[request.range.key] = held = HeldWatch(watch)
            yield held


class HeldCluster:
    """Objects in the namespace `default`, and controllers that run only when they are called."""

    def __init__(self, store: Store) -> None:
        self.clock, self.store = ManualClock(), _HoldingStore(store)
        self.registry = Registry(store, self.clock, SequentialIds())
        self.caches = WatchCacheManager(self.store)
        self.context = ControllerContext(self.registry, self.caches, self.clock, "test")
        self._held_kind: ResourceKind | None = None

    async def create(self, kind: ResourceKind, name: str, **fields: Any) -> Object:  # noqa: ANN401
        """Create an object."""
        metadata = {"namespace": _key(kind, name)[0], "name": name, **fields.pop("metadata", {})}
        return await self.registry.create(kind, {"metadata": metadata, **fields}, WriteOptions())

    async def get(self, kind: ResourceKind, name: str) -> Object:
        """Read an object from the store."""
        return await self.registry.get(kind, *_key(kind, name))

    async def patch(self, kind: ResourceKind, name: str, section: str, **fields: object) -> None:
        """Set fields of `metadata`, `spec` or `status`."""
        options = WriteOptions(subresource="status" if section == "status" else "")
        await self.registry.update(
            kind, _key(kind, name), lambda old: old | {section: old[section] | fields}, options
        )

    async def delete(self, kind: ResourceKind, name: str, policy: str = "Background") -> None:
        """Delete an object without a grace period."""
        options = DeleteOptions(grace_period_seconds=0, propagation_policy=policy)
        await self.registry.delete(kind, *_key(kind, name), options)

    async def start(self, controller: ObjectController[Any]) -> None:
        """Choose the controller for `reconcile`, and get past its initial wait for the caches."""
        self._kind, self._runner = controller.kind, ControllerRunner(controller)
        await self.reconcile("absent")

    async def hold(self, kind: ResourceKind) -> HeldWatch:
        """Keep later writes from the cache of a kind, and return its watch."""
        cache = self.caches.for_kind(kind).cache
        await self.sync()
        while cache.keys.key not in self.store.watches:  # noqa: ASYNC110
            await asyncio.sleep(0)
        self._held_kind, watch = kind, self.store.watches[cache.keys.key]
        watch.is_open.clear()
        return watch

    async def sync(self) -> None:
        """Wait until all caches but the held one are current."""
        revision = await self.registry.current_store_revision()
        for started in self.caches.started_caches():
            if started.kind is not self._held_kind:
                await started.cache.wait_until(revision)

    async def reconcile(self, name: str) -> None:
        """Reconcile an object once."""
        await self.sync()
        await self._runner.reconcile(_key(self._kind, name), self.context)


def _key(kind: ResourceKind, name: str) -> ObjectKey:
    return "default" if kind.is_namespaced else "", name


@asynccontextmanager
async def held_cluster(*, has_graph: bool = False) -> AsyncIterator[HeldCluster]:
    """Run the watch caches, and optionally the owner graph, on an embedded store."""
    async with embedded() as store, asyncio.TaskGroup() as group, asyncio.timeout(WAIT_S_MAX):
        cluster = HeldCluster(store)
        await cluster.create(NAMESPACES, "default")
        tasks = [group.create_task(cluster.caches.run())]
        if has_graph:
            tasks.append(group.create_task(cluster.caches.owner_graph.run()))
        yield cluster
        for task in tasks:
            task.cancel()
