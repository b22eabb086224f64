"""The scheduler of a new leader, whose cache lacks the last bindings of the former one."""

from __future__ import annotations

import asyncio

from tests.support.orchestrator.held_cache import held_cluster

from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.scheduler.scheduler import run_scheduler_with_restarts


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
