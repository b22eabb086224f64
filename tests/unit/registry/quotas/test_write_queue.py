"""A quota can be written while other writes are charged to it without a break."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.controllers.resource_quota import ResourceQuotaController
from decube.controllers.runtime.runner import controller_task_factories
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.ids import RandomIds
from decube.kit.tasks import wait_at_most
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, RESOURCE_QUOTAS
from decube.reconcile.supervisor import Supervisor
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.store.protocol import Store
    from decube.store.types import RangeRequest, RangeResult, Txn, TxnResult

KEY = ("default", "maps")


class ChargesFirstStore(DelegatingStore):
    """Lets a charge outdate each read and write of the quota, unless charges are paused."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.charged = asyncio.Event()
        self.were_reads_paused: asyncio.Queue[bool] | None = None
        """If set, reads of the quota fail, and report whether charges were paused meanwhile."""

    async def _wait_for_a_charge(self) -> None:
        self.charged.clear()
        await wait_at_most(self.charged.wait(), 0.1)

    async def range(self, request: RangeRequest) -> RangeResult:
        result = await super().range(request)
        if request.range.key == RESOURCE_QUOTAS.key(*KEY):
            await self._wait_for_a_charge()
            if self.were_reads_paused is not None:
                self.were_reads_paused.put_nowait(not self.charged.is_set())
                raise Unavailable("failed by the test")
        return result

    async def txn(self, request: Txn) -> TxnResult:
        is_charge = len(request.success) > 1
        if not is_charge:
            await self._wait_for_a_charge()
        result = await super().txn(request)
        if is_charge and result.succeeded:
            self.charged.set()
        return result


class Load(NamedTuple):
    store: ChargesFirstStore
    registry: Registry
    start_controller: Callable[[], None]
    was_rejected: asyncio.Event


@asynccontextmanager
async def load_under_a_quota(*, is_remote: bool = False) -> AsyncIterator[Load]:
    """Run eight clients that create ConfigMaps."""
    numbers, was_rejected = count(), asyncio.Event()

    async def create_forever() -> None:
        while True:
            item = {"metadata": {"name": f"map-{next(numbers)}", "namespace": "default"}}
            try:
                await registry.create(CONFIG_MAPS, item, WriteOptions())
            except StatusError:
                was_rejected.set()
                await asyncio.sleep(0)

    def start_controller() -> None:
        controllers = [ResourceQuotaController(caches)]
        starts = controller_task_factories(controllers, registry, caches, clock)
        tasks.append(group.create_task(Supervisor(clock).run(starts)))

    async with embedded() as opened, asyncio.TaskGroup() as group:
        await create_quota(opened)
        store, clock = ChargesFirstStore(opened), SystemClock()
        caches = WatchCacheManager(store)
        listers = ObjectLister(store, caches, clock)
        registry = Registry(
            store, clock, RandomIds(), listers=listers, is_store_remote=lambda: is_remote
        )
        tasks = list(map(group.create_task, [caches.run(), *(create_forever() for _ in range(8))]))
        await store.charged.wait()
        yield Load(store, registry, start_controller, was_rejected)
        for task in tasks:
            task.cancel()


async def create_quota(store: Store) -> None:
    registry, hard = Registry(store, SystemClock(), RandomIds()), {"configmaps": "1M"}
    await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
    quota = {"metadata": {"name": "maps", "namespace": "default"}, "spec": {"hard": hard}}
    await registry.create(RESOURCE_QUOTAS, quota, WriteOptions())
    status = {"status": {"hard": hard, "used": {"configmaps": "0"}}}
    await registry.update(
        RESOURCE_QUOTAS, KEY, lambda old: old | status, WriteOptions(subresource="status")
    )


@pytest.mark.parametrize("is_remote", [False, True])
async def test_a_lower_limit_is_stored_and_enforced(*, is_remote: bool) -> None:
    lower = {"spec": {"hard": {"configmaps": "1"}}}
    async with load_under_a_quota(is_remote=is_remote) as load:
        await load.registry.update(RESOURCE_QUOTAS, KEY, lambda old: old | lower, WriteOptions())
        assert not load.was_rejected.is_set()
        load.start_controller()
        await asyncio.wait_for(load.was_rejected.wait(), WAIT_S_MAX)


async def test_a_recount_that_hangs_and_fails_pauses_only_a_share_of_the_writes() -> None:
    """As with a webhook for the status of quotas that times out. It paused them all the time."""
    lower = {"spec": {"hard": {"configmaps": "1"}}}
    async with load_under_a_quota() as load:
        await load.registry.update(RESOURCE_QUOTAS, KEY, lambda old: old | lower, WriteOptions())
        load.store.were_reads_paused = paused = asyncio.Queue()
        load.start_controller()
        async with asyncio.timeout(WAIT_S_MAX):
            while await paused.get():
                pass


async def test_a_quota_can_be_deleted() -> None:
    async with load_under_a_quota() as load:
        _, is_gone = await load.registry.delete(RESOURCE_QUOTAS, *KEY, DeleteOptions())
        assert is_gone


async def test_a_pause_ends_although_its_holder_waits_for_a_write() -> None:
    """As a webhook for quotas that creates an object would."""
    item = {"metadata": {"name": "by-a-webhook", "namespace": "default"}}
    async with load_under_a_quota() as load, load.registry.quotas.pause_quota_updates("default"):
        await asyncio.wait_for(load.registry.create(CONFIG_MAPS, item, WriteOptions()), WAIT_S_MAX)
