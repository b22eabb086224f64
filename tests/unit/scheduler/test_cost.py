"""The work for one pod does not grow with the applications and volumes of others."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.cost import calls_on_loop

from decube.kit.clock import ManualClock
from decube.kube.kinds import (
    CSI_NODES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    STORAGE_CLASSES,
    ResourceKind,
)
from decube.reconcile.supervisor import ControllerStatus
from decube.scheduler.algorithm import SchedulingAlgorithm, SchedulingPlan
from decube.scheduler.cache.cache import SchedulerCache
from decube.scheduler.event_handlers import SchedulerEventHandler
from decube.scheduler.queue import SchedulingQueue
from decube.scheduler.structs import Node
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.orchestrator.controllers import Json


class Cluster:
    """A scheduler with one large node, which has a CSI driver."""

    def __init__(self) -> None:
        cache, self._queue = SchedulerCache(), SchedulingQueue(ManualClock())
        self._status = ControllerStatus()
        self._handler = SchedulerEventHandler(cache, self._queue, self._status)
        self._algorithm = SchedulingAlgorithm(cache)
        self.add(NODES, "", "a", status={"allocatable": {"pods": "999", "cpu": "1"}})
        self.add(
            CSI_NODES, "", "a", spec={"drivers": [{"name": "d", "allocatable": {"count": 999}}]}
        )
        self.add(
            STORAGE_CLASSES, "", "d", provisioner="d", volumeBindingMode="WaitForFirstConsumer"
        )

    def add(self, kind: ResourceKind, namespace: str, name: str, **fields: Json) -> None:
        labels = {"app": name} if kind is PODS else {}
        metadata = {"namespace": namespace, "name": name, "labels": labels}
        value = msgspec.json.encode({"metadata": metadata, **fields})
        row = KeyValue(kind.key(namespace, name), value, Revision(1), Revision(1), 1)
        self._handler.handle_watch_event(kind, row.key, row)
        assert not self._status.failing

    def schedule(self, namespace: str, name: str, **spec: Json) -> SchedulingPlan:
        self.add(PODS, namespace, name, spec={"containers": [{}], **spec})
        (pod,) = self._queue.pop(1)
        return self._algorithm.schedule_one(pod)


def anti_affinity(app: str) -> Json:
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": app}}}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def add_application(cluster: Cluster, name: str) -> None:
    assert cluster.schedule("default", name, affinity=anti_affinity(name)).bindings


def add_tenant(cluster: Cluster, name: str) -> None:
    assert cluster.schedule(name, "web", affinity=anti_affinity("web")).bindings


def add_volume(cluster: Cluster, name: str) -> None:
    cluster.add(PERSISTENT_VOLUME_CLAIMS, "default", name, spec={"storageClassName": "d"})
    volumes = [{"persistentVolumeClaim": {"claimName": name}}]
    (delayed,) = cluster.schedule("default", name, volumes=volumes).delayed
    spec = {"claimRef": {"namespace": "default", "name": name}}
    cluster.add(PERSISTENT_VOLUMES, "", delayed.claims[0].volume or name, spec=spec)


def add_spare_volume(cluster: Cluster, name: str) -> None:
    for volume in (f"{name}-a", f"{name}-b"):
        cluster.add(PERSISTENT_VOLUMES, "", volume, spec={"storageClassName": "d"})
    add_volume(cluster, name)


@pytest.mark.parametrize("add", [add_application, add_tenant, add_volume, add_spare_volume])
async def test_earlier_pods_add_no_work(add: Callable[[Cluster, str], None]) -> None:
    """Each pod was compared with all affinity terms, equally labeled pods, volumes and claims."""
    cluster = Cluster()

    async def calls_after(numbers: range) -> int:
        for number in numbers:
            add(cluster, f"old-{number}")

        async def add_one() -> None:
            add(cluster, f"new-{numbers.stop}")

        return await calls_on_loop(add_one)

    few = await calls_after(range(5))
    assert await calls_after(range(5, 100)) < 1.1 * few


async def test_preemption_reads_only_the_budgets_of_each_pod() -> None:
    """Each potential victim was compared with all budgets of its namespace."""

    async def calls(count: int) -> int:
        cluster, large = Cluster(), [{"resources": {"requests": {"cpu": "1"}}}]
        cluster.schedule("default", "victim", containers=large)
        for name in map(str, range(count)):
            cluster.schedule("default", name)
            selector = {"matchLabels": {"app": name}}
            cluster.add(POD_DISRUPTION_BUDGETS, "default", name, spec={"selector": selector})

        async def preempt() -> None:
            assert (
                cluster.schedule("default", "a", containers=large, priority=1).failures[0].victims
            )

        return await calls_on_loop(preempt)

    assert await calls(200) < 4.5 * await calls(50)


def test_a_pulled_image_neither_repeats_filters_nor_retries_pending_pods() -> None:
    cache = SchedulerCache()

    def versions_with(*images: Json) -> tuple[int, int]:
        node = {"metadata": {"name": "a"}, "status": {"images": images}}
        cache.nodes.add_or_update_node(msgspec.convert(node, Node))
        return cache.nodes.version, cache.free_capacity_generation

    assert versions_with() == versions_with({"names": ["web"], "sizeBytes": 1})
    assert "web" in cache.nodes.image_sizes
