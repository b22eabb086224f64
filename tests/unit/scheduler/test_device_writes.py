"""No device is given out twice when caches are stale, or when the outcome of a write is unknown."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from tests.support.orchestrator.devices import DRIVER, new_claim, new_pod, new_slice
from tests.support.orchestrator.held_cache import HeldCluster, held_cluster

from decube.controllers.devices.claims import ResourceClaimReleaseController
from decube.kit.errors import Unavailable
from decube.kit.ids import SequentialIds
from decube.kube.devices.claims import CLAIM_FINALIZER, allocated_devices_of, new_pod_consumer
from decube.kube.kinds import DEVICE_CLASSES, NODES, PODS, RESOURCE_CLAIMS, RESOURCE_SLICES
from decube.registry.service import Registry
from decube.scheduler.scheduler import run_scheduler_with_restarts
from decube.store.types import Put, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import TxnResult

ALLOCATION = {
    "devices": {"results": [{"request": "gpu", "driver": DRIVER, "pool": "a", "device": "one"}]}
}


class TimingOutStore(DelegatingStore):
    """Writes of one object time out. The test can store the first of them later."""

    def __init__(self, store: Store, kind: ResourceKind, name: str) -> None:
        super().__init__(store)
        self._key = kind.key("default", name)
        self.lost: list[Txn] = []

    async def txn(self, request: Txn) -> TxnResult:
        if any(isinstance(put, Put) and put.key == self._key for put in request.success):
            self.lost.append(request)
            raise Unavailable("the write timed out")
        return await super().txn(request)


@asynccontextmanager
async def cluster_with_one_device() -> AsyncIterator[HeldCluster]:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a", status={"allocatable": {"pods": "9", "cpu": "9"}})
        await cluster.patch(NODES, "a", "spec", taints=[])
        await cluster.create(DEVICE_CLASSES, "gpu", spec={})
        await cluster.create(RESOURCE_SLICES, "a", spec=new_slice("a", "one")["spec"])
        for name in ("first", "second"):
            await cluster.create(RESOURCE_CLAIMS, name, spec=new_claim(name)["spec"])
        yield cluster


@asynccontextmanager
async def scheduling(cluster: HeldCluster, store: Store) -> AsyncIterator[None]:
    registry = Registry(store, cluster.clock, SequentialIds())
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(
            run_scheduler_with_restarts(registry, cluster.caches, cluster.clock)
        )
        yield
        task.cancel()


async def add_pod(cluster: HeldCluster, name: str, **spec: object) -> str:
    pod = await cluster.create(PODS, name, spec=new_pod(name, name, **spec)["spec"])
    return str(pod["metadata"]["uid"])


async def is_allocated(cluster: HeldCluster, name: str) -> bool:
    return bool(allocated_devices_of(await cluster.get(RESOURCE_CLAIMS, name)))


async def wait_for_decision(cluster: HeldCluster, name: str) -> None:
    while not (await cluster.get(PODS, name))["status"].get("conditions"):
        await cluster.clock.advance(0.1)


async def test_a_new_scheduler_waits_for_the_allocations_of_the_last_one() -> None:
    async with cluster_with_one_device() as cluster:
        await add_pod(cluster, "second")
        await cluster.hold(RESOURCE_CLAIMS)
        await cluster.patch(RESOURCE_CLAIMS, "first", "status", allocation=ALLOCATION)
        async with scheduling(cluster, cluster.store):
            while not await is_allocated(cluster, "second"):
                if (await cluster.get(PODS, "second"))["status"].get("conditions"):
                    break
                await cluster.clock.advance(0.1)
        assert not await is_allocated(cluster, "second")


async def test_nothing_is_allocated_while_a_claim_is_unreadable() -> None:
    async with cluster_with_one_device() as cluster:
        damage = Put(key=RESOURCE_CLAIMS.key("default", "first"), value=b"{")
        await cluster.store.txn(Txn(success=(damage,)))
        await add_pod(cluster, "second")
        async with scheduling(cluster, cluster.store):
            await wait_for_decision(cluster, "second")
        assert "an unreadable ResourceClaim" in str(await cluster.get(PODS, "second"))
        assert not await is_allocated(cluster, "second")


async def test_a_device_that_never_gets_ready_is_given_back() -> None:
    async with cluster_with_one_device() as cluster:
        slow = {"name": "one", "bindingConditions": ["Ready"], "bindingFailureConditions": ["Lost"]}
        await cluster.patch(RESOURCE_SLICES, "a", "spec", devices=[slow])
        await add_pod(cluster, "first")
        async with scheduling(cluster, cluster.store):
            while not await is_allocated(cluster, "first"):
                await cluster.clock.advance(0.1)
            start_s = cluster.clock.monotonic_s()
            while "timed out waiting" not in str(await cluster.get(PODS, "first")):
                await cluster.clock.advance(60)
                # The scheduler sleeps in the loop's time, so an event must wake it.
                note = {"at": str(cluster.clock.monotonic_s())}
                await cluster.patch(NODES, "a", "metadata", annotations=note)
            assert cluster.clock.monotonic_s() - start_s > 590


async def test_a_device_stays_taken_while_its_allocation_can_still_be_stored() -> None:
    async with cluster_with_one_device() as cluster:
        store = TimingOutStore(cluster.store, RESOURCE_CLAIMS, "first")
        await add_pod(cluster, "first")
        async with scheduling(cluster, store):
            while not store.lost:
                await cluster.clock.advance(0.1)
            await cluster.delete(PODS, "first")
            await add_pod(cluster, "second")
            await wait_for_decision(cluster, "second")
            await cluster.store.txn(store.lost[0])
            assert await is_allocated(cluster, "first")
            assert not await is_allocated(cluster, "second")
            await cluster.start(ResourceClaimReleaseController())
            await cluster.reconcile("first")
            while "nodeName" not in (await cluster.get(PODS, "second"))["spec"]:
                await cluster.clock.advance(0.1)
            assert not await is_allocated(cluster, "first")


async def test_a_pod_keeps_its_device_while_its_binding_can_still_be_stored() -> None:
    async with cluster_with_one_device() as cluster:
        store = TimingOutStore(cluster.store, PODS, "first")
        await add_pod(cluster, "first")
        async with scheduling(cluster, store):
            while not store.lost:
                await cluster.clock.advance(0.1)
            await cluster.patch(NODES, "a", "spec", unschedulable=True)
            while sum("Unschedulable" in str(txn) for txn in store.lost) < 2:
                await cluster.clock.advance(0.5)
            await cluster.store.txn(store.lost[0])
        assert (await cluster.get(PODS, "first"))["spec"]["nodeName"] == "a"
        assert await is_allocated(cluster, "first")


async def test_a_claim_is_not_released_because_the_cache_lacks_its_pod() -> None:
    async with cluster_with_one_device() as cluster:
        await cluster.start(ResourceClaimReleaseController())
        await cluster.hold(PODS)
        consumers = [new_pod_consumer("first", await add_pod(cluster, "first", nodeName="a"))]
        await cluster.patch(RESOURCE_CLAIMS, "first", "metadata", finalizers=[CLAIM_FINALIZER])
        await cluster.patch(
            RESOURCE_CLAIMS, "first", "status", allocation=ALLOCATION, reservedFor=consumers
        )
        await cluster.reconcile("first")
        assert await is_allocated(cluster, "first")
