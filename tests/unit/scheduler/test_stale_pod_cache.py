"""A scheduler whose cache lacks the last changes of pods."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tests.support.orchestrator.held_cache import held_cluster

from decube.kit.ids import SequentialIds
from decube.kube.kinds import NODES, PODS
from decube.registry.service import Registry
from decube.scheduler.scheduler import run_scheduler_with_restarts
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from decube.store.types import Txn, TxnResult


async def test_a_new_scheduler_does_not_allocate_a_node_twice() -> None:
    """It bound a pod to a full node, whose agent would have failed it."""
    async with held_cluster() as cluster, asyncio.TaskGroup() as tasks:
        await cluster.create(NODES, "a", status={"allocatable": {"pods": "1"}})
        await cluster.patch(NODES, "a", "spec", taints=[])
        spec = {"containers": [{"name": "a", "image": "a"}]}
        pending = await cluster.create(PODS, "pending", spec={**spec})
        await cluster.hold(PODS)
        await cluster.create(PODS, "bound", spec={**spec, "nodeName": "a"})
        scheduler = tasks.create_task(
            run_scheduler_with_restarts(cluster.registry, cluster.caches, cluster.clock)
        )
        while (pod := await cluster.get(PODS, "pending")) == pending:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        scheduler.cancel()
        assert "nodeName" not in pod["spec"]


async def test_preemption_spares_the_successor_of_its_victim() -> None:
    """The new pod got the condition `DisruptionTarget`."""
    async with held_cluster() as cluster, asyncio.TaskGroup() as tasks:
        await cluster.create(NODES, "a", status={"allocatable": {"pods": "1"}})
        await cluster.patch(NODES, "a", "spec", taints=[])
        spec = {"containers": [{"name": "a", "image": "a"}]}
        await cluster.create(PODS, "victim", spec={**spec, "nodeName": "a"})
        await cluster.create(
            PODS, "urgent", spec={**spec, "priorityClassName": "system-node-critical"}
        )

        class RacingStore(DelegatingStore):
            has_raced = False

            async def txn(self, request: Txn) -> TxnResult:
                if not self.has_raced:
                    self.has_raced = True
                    await cluster.delete(PODS, "victim")
                    await cluster.create(PODS, "victim", spec={**spec, "nodeName": "b"})
                return await super().txn(request)

        registry = Registry(RacingStore(cluster.store), cluster.clock, SequentialIds())
        scheduler = tasks.create_task(
            run_scheduler_with_restarts(registry, cluster.caches, cluster.clock)
        )
        while "nodeName" not in (await cluster.get(PODS, "urgent"))["spec"]:
            await cluster.clock.advance(0.1)
        scheduler.cancel()
        assert not (await cluster.get(PODS, "victim"))["status"].get("conditions")
