"""Groups start together or not at all, and important pods push others out."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from decube.parts.orchestrator.scheduler.algorithm import Decisions
from decube.parts.orchestrator.scheduler.budgets import Budget
from decube.parts.orchestrator.scheduler.cache.cache import Cluster, Placed
from decube.parts.orchestrator.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL, Demands
from decube.parts.orchestrator.scheduler.queue import Waiting
from decube.parts.orchestrator.scheduler.structs import Node, Pod
from decube.store.types import KeyValue, Revision

ROW = KeyValue(key=b"", value=b"", create_revision=Revision(1), mod_revision=Revision(1), version=1)


class World:
    """Nodes with 2 cores each."""

    def __init__(self, nodes: int) -> None:
        self.cluster, self._demands = Cluster(), Demands()
        self.decisions = Decisions(self.cluster)
        for number in range(nodes):
            allocatable = {"cpu": "2", "memory": "4Gi", "pods": "10"}
            node = {"metadata": {"name": f"node-{number}"}, "status": {"allocatable": allocatable}}
            self.cluster.nodes.set(msgspec.convert(node, Node))

    def pod(
        self, name: str, *, priority: int = 0, cpu: str = "1", deleted: str = "", **labels: str
    ) -> Waiting:
        container = {"resources": {"requests": {"cpu": cpu}}}
        metadata = {"name": name, "labels": labels, "deletionTimestamp": deleted}
        pod: dict[str, Any] = {
            "metadata": metadata,
            "spec": {"containers": [container], "priority": priority},
        }
        return Waiting(("", name), name, self._demands.of(msgspec.convert(pod, Pod)), ROW)

    def run(self, node: str, pod: Waiting) -> None:
        self.cluster.place(pod.place, Placed(pod.demand, node, pod.uid))


@pytest.mark.parametrize(("nodes", "bound"), [(1, 0), (2, 3)])
def test_a_group_starts_together_or_not_at_all(nodes: int, bound: int) -> None:
    world = World(nodes)
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "3"}
    pods = [world.pod(f"worker-{number}", **labels) for number in range(3)]
    found = world.decisions.group(pods)
    assert (len(found.bindings), len(found.failures)) == (bound, 3 - bound)
    assert len(world.cluster.pods) == bound
    if not bound:
        assert found.failures[0].message == "0/1 nodes are available: 1 Insufficient cpu."


def test_a_group_waits_for_its_last_pod() -> None:
    world = World(1)
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    pod = world.pod("worker-0", **labels)
    assert world.decisions.group([pod]).failures[0].message.startswith("waiting for")
    world.run("node-0", world.pod("worker-1", **labels))
    assert len(world.decisions.group([pod]).bindings) == 1


def test_the_least_important_pods_leave() -> None:
    world = World(3)
    for node, priorities in enumerate([(5, 5), (1, 3), (9, 9)]):
        for number, priority in enumerate(priorities):
            world.run(f"node-{node}", world.pod(f"pod-{node}-{number}", priority=priority))
    pod = world.pod("new", priority=7)
    (failure,) = world.decisions.one(pod).failures
    assert failure.nominated == "node-1"
    assert [place for place, _ in failure.victims] == [("", "pod-1-0")]
    assert failure.message == (
        "0/3 nodes are available: 3 Insufficient cpu. preemption: found a potential placement for "
        "pod on node node-1, preempting 1 victims"
    )
    # While the victim stops, nobody else has to leave. Then the pod gets the room.
    world.run("node-1", world.pod("pod-1-0", priority=1, deleted="2026-01-01T00:00:00Z"))
    (failure,) = world.decisions.one(pod).failures
    assert (failure.nominated, failure.victims) == ("node-1", [])
    world.cluster.remove(("", "pod-1-0"))
    (other,) = world.decisions.one(world.pod("other")).failures
    assert "3 No preemption victims found for incoming pod" in other.message
    assert world.decisions.one(pod).bindings == [(pod, "node-1")]


def test_pods_of_a_budget_stay_if_others_can_leave() -> None:
    world = World(2)
    world.run("node-0", world.pod("a", cpu="2", app="db"))
    world.run("node-1", world.pod("b", cpu="2", priority=5))
    budget = {"spec": {"selector": {"matchLabels": {"app": "db"}}}}
    world.cluster.budgets["", "db"] = msgspec.convert(budget, Budget)
    (failure,) = world.decisions.one(world.pod("new", priority=7)).failures
    assert failure.nominated == "node-1"


def test_preemption_says_why_it_does_not_help() -> None:
    world = World(2)
    world.run("node-0", world.pod("a", priority=1))
    (failure,) = world.decisions.one(world.pod("new", priority=7, cpu="3")).failures
    assert failure.message == (
        "0/2 nodes are available: 2 Insufficient cpu. preemption: 0/2 nodes are available: "
        "2 Preemption is not helpful for scheduling."
    )
