"""Finished pods above `orchestrator.terminal_pods_max` are deleted, and stranded ones end."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.controllers import cluster

from decube.controllers.pod_garbage_collector import PodGarbageCollectorController
from decube.controllers.runtime.controller import ControllerContext
from decube.kit.clock import SystemClock
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from tests.support.orchestrator.controllers import Cluster

SPEC = {"containers": [{"name": "a", "image": "a"}]}


async def collect(it: Cluster, terminal_pods_max: int) -> None:
    context = ControllerContext(it.registry, it.caches, SystemClock(), "test")
    await PodGarbageCollectorController(terminal_pods_max).reconcile("pods", context)
    await context.watch_cache_of_kind(PODS).wait_until(await it.registry.current_store_revision())


async def test_evicted_and_then_the_oldest_pods_are_deleted() -> None:
    statuses = {
        "a": {"phase": "Running"},
        "b": {"phase": "Succeeded"},
        "c": {"phase": "Failed"},
        "d": {"phase": "Failed", "reason": "Evicted"},
    }
    async with cluster() as it:
        it.status = lambda _: None
        for name, status in statuses.items():
            await it.create(PODS, {"metadata": {"name": name}, "spec": {**SPEC, "nodeName": "n"}})
            await it.change(PODS, name, lambda pod, new=status: pod.update(status=new), "status")
        for terminal_pods_max, kept in ((0, "abcd"), (3, "abcd"), (2, "abc"), (1, "ac")):
            await collect(it, terminal_pods_max)
            assert sorted(pod["metadata"]["name"] for pod in it.all(PODS)) == list(kept)


async def test_a_deleted_pod_without_a_node_fails() -> None:
    async with cluster() as it:
        it.status = lambda _: None
        await it.create(PODS, {"metadata": {"name": "a", "finalizers": ["a.io/b"]}, "spec": SPEC})
        await it.delete(PODS, "a")
        await collect(it, 0)
        assert (await it.get(PODS, "a"))["status"]["phase"] == "Failed"
