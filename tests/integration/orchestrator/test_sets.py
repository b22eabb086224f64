"""StatefulSets and DaemonSets run their pods, and replace them step by step."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.controllers import Cluster, cluster

from decube.controllers.workloads.pod_summaries import PodSummary
from decube.kube.kinds import (
    DAEMON_SETS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    POD_DISRUPTION_BUDGETS,
    PODS,
    STATEFUL_SETS,
)
from decube.kube.metadata import name_of
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object


@pytest.fixture
async def running() -> AsyncIterator[Cluster]:
    async with cluster() as found:
        yield found


def workload(**spec: object) -> Object:
    labels = {"app": "db"}
    pod = {"containers": [{"name": "db", "image": "db:1"}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    own = {"selector": {"matchLabels": labels}, "template": template, **spec}
    return {"metadata": {"name": "db"}, "spec": own}


def use_second_image(item: Object) -> None:
    item["spec"]["template"]["spec"]["containers"][0]["image"] = "db:2"


def images(running: Cluster) -> dict[str, str]:
    return {name_of(pod): pod["spec"]["containers"][0]["image"] for pod in running.all(PODS)}


async def test_a_stateful_set_starts_updates_and_ends_its_pods_in_order(running: Cluster) -> None:
    size = {"resources": {"requests": {"storage": "1Gi"}}, "accessModes": ["ReadWriteOnce"]}
    claims = [{"metadata": {"name": "data"}, "spec": size}]
    await running.create(STATEFUL_SETS, workload(replicas=3, volumeClaimTemplates=claims))

    def is_updated(image: str) -> bool:
        pods, (item,) = images(running), running.all(STATEFUL_SETS)
        numbers = sorted(int(name.removeprefix("db-")) for name in pods)
        assert numbers in ([], [0], [0, 1], [0, 1, 2], [0, 2], [1, 2])
        return len(pods) == 3 == item["status"].get("readyReplicas") and {*pods.values()} == {image}

    await running.until(lambda: is_updated("db:1"), "all pods run")
    assert sorted(map(name_of, running.all(PERSISTENT_VOLUME_CLAIMS))) == [
        "data-db-0",
        "data-db-1",
        "data-db-2",
    ]
    await running.change(STATEFUL_SETS, "db", use_second_image)
    await running.until(lambda: is_updated("db:2"), "all pods are new")
    await running.until_settled()
    status = (await running.get(STATEFUL_SETS, "db"))["status"]
    assert status["currentRevision"] == status["updateRevision"]
    await running.change(STATEFUL_SETS, "db", lambda item: item["spec"].update(replicas=1))
    await running.until(lambda: [*images(running)] == ["db-0"], "the last pods are gone")
    assert len(running.all(PERSISTENT_VOLUME_CLAIMS)) == 3


async def test_a_daemon_set_follows_the_nodes(running: Cluster) -> None:
    async def add(name: str, **spec: object) -> None:
        node = {"metadata": {"name": name}, "spec": spec}
        await running.registry.create(NODES, node, WriteOptions())

    def nodes() -> list[str]:
        return sorted(PodSummary.from_pod(pod).target_node_name for pod in running.all(PODS))

    await add("a")
    await add("tainted", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    await running.create(DAEMON_SETS, workload())
    await running.until(lambda: nodes() == ["a"], "the first node has a pod")
    await add("b")
    await running.until(lambda: nodes() == ["a", "b"], "the new node has a pod")
    await running.until_settled()
    await running.change(DAEMON_SETS, "db", use_second_image)
    await running.until(lambda: {*images(running).values()} == {"db:2"}, "the old pods are gone")
    await running.until_settled()
    status = (await running.get(DAEMON_SETS, "db"))["status"]
    assert (status["desiredNumberScheduled"], status["updatedNumberScheduled"]) == (2, 2)


async def test_a_budget_counts_the_pods_that_can_be_evicted(running: Cluster) -> None:
    await running.create(STATEFUL_SETS, workload(replicas=3, podManagementPolicy="Parallel"))
    spec = {"maxUnavailable": "50%", "selector": {"matchLabels": {"app": "db"}}}
    await running.create(POD_DISRUPTION_BUDGETS, {"metadata": {"name": "db"}, "spec": spec})

    def numbers() -> list[int]:
        status = running.all(POD_DISRUPTION_BUDGETS)[0]["status"]
        names = ("expectedPods", "currentHealthy", "desiredHealthy", "disruptionsAllowed")
        return [status[name] for name in names]

    await running.until(lambda: numbers() == [3, 3, 1, 2], "all pods are counted")
    await running.until_settled()
