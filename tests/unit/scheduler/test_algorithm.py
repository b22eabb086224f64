"""Groups start together or not at all, and higher-priority pods preempt others."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.slow_scheduler import REQUIRED

from decube.scheduler.algorithm import SchedulingAlgorithm
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import Framework
from decube.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL, PodInfoCache
from decube.scheduler.preemption import find_best_preemption_candidate
from decube.scheduler.queue import QueuedPod
from decube.scheduler.structs import Node, Pod, PodDisruptionBudget
from decube.store.types import KeyValue, Revision

ROW = KeyValue(key=b"", value=b"", create_revision=Revision(1), mod_revision=Revision(1), version=1)


class Cluster:
    """Nodes with 2 cores each."""

    def __init__(self, nodes: int) -> None:
        self.cache, self._pod_infos = SchedulerCache(), PodInfoCache()
        self.algorithm = SchedulingAlgorithm(self.cache)
        for number in range(nodes):
            allocatable = {"cpu": "2", "memory": "4Gi", "pods": "10"}
            metadata = {"name": f"node-{number}", "labels": {"host": str(number)}}
            node = {"metadata": metadata, "status": {"allocatable": allocatable}}
            self.cache.nodes.add_or_update_node(msgspec.convert(node, Node))

    def pod(  # noqa: PLR0913 - optional fields
        self,
        name: str,
        *,
        priority: int = 0,
        cpu: str = "1",
        deleted: str = "",
        port: int = 0,
        policy: str = "PreemptLowerPriority",
        near: str = "",
        spread: str = "",
        **labels: str,
    ) -> QueuedPod:
        ports = [{"hostPort": port}] if port else []
        container = {"resources": {"requests": {"cpu": cpu}}, "ports": ports}
        metadata = {"name": name, "labels": labels, "deletionTimestamp": deleted}
        pod: dict[str, Any] = {
            "metadata": metadata,
            "spec": {"containers": [container], "priority": priority, "preemptionPolicy": policy},
        }
        if near:
            term = {"topologyKey": "host", "labelSelector": {"matchLabels": {"app": near}}}
            pod["spec"]["affinity"] = {"podAffinity": {REQUIRED: [term]}}
        if spread:
            constraint = {"maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule"}
            selector = {"labelSelector": {"matchLabels": {"app": spread}}}
            pod["spec"]["topologySpreadConstraints"] = [constraint | selector]
        return QueuedPod(
            ("", name), name, self._pod_infos.get_or_create(msgspec.convert(pod, Pod)), ROW
        )

    def run(self, node: str, pod: QueuedPod) -> None:
        self.cache.add_pod(pod.key, AssignedPod(pod.info, node, pod.uid))


@pytest.mark.parametrize(("nodes", "bound"), [(1, 0), (2, 3)])
def test_a_group_starts_together_or_not_at_all(nodes: int, bound: int) -> None:
    cluster = Cluster(nodes)
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "3"}
    pods = [cluster.pod(f"worker-{number}", **labels) for number in range(3)]
    plan = cluster.algorithm.gang_schedule_pod_group(pods)
    assert (len(plan.bindings), len(plan.failures)) == (bound, 3 - bound)
    assert len(cluster.cache.pods) == bound
    if not bound:
        assert plan.failures[0].message == "0/1 nodes are available: 1 Insufficient cpu."


def test_a_group_waits_for_its_last_pod() -> None:
    cluster = Cluster(1)
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    pod = cluster.pod("worker-0", **labels)
    assert (
        cluster.algorithm.gang_schedule_pod_group([pod])
        .failures[0]
        .message.startswith("waiting for")
    )
    cluster.run("node-0", cluster.pod("worker-1", **labels))
    assert len(cluster.algorithm.gang_schedule_pod_group([pod]).bindings) == 1


def test_the_lowest_priority_pods_are_preempted() -> None:
    cluster = Cluster(3)
    for node, priorities in enumerate([(5, 5), (1, 3), (9, 9)]):
        for number, priority in enumerate(priorities):
            cluster.run(f"node-{node}", cluster.pod(f"pod-{node}-{number}", priority=priority))
    pod = cluster.pod("new", priority=7)
    (failure,) = cluster.algorithm.schedule_one(pod).failures
    assert failure.nominated_node == "node-1"
    assert [key for key, _ in failure.victims] == [("", "pod-1-0")]
    assert failure.message == (
        "0/3 nodes are available: 3 Insufficient cpu. preemption: found a potential placement "
        "for pod on node node-1, preempting 1 victims"
    )
    # While the victim stops, nobody else has to leave. Then the pod gets the room.
    victim = cluster.pod("pod-1-0", priority=1, deleted="2026-01-01T00:00:00Z")
    cluster.cache.add_pod(victim.key, AssignedPod(victim.info, "node-1", is_preempted=True))
    (failure,) = cluster.algorithm.schedule_one(pod).failures
    assert (failure.nominated_node, failure.victims) == ("node-1", ())
    cluster.cache.remove_pod(("", "pod-1-0"))
    (other,) = cluster.algorithm.schedule_one(cluster.pod("other")).failures
    assert "3 No preemption victims found for incoming pod" in other.message
    assert cluster.algorithm.schedule_one(pod).bindings == [(pod, "node-1")]


def test_pods_of_a_budget_stay_if_others_can_leave() -> None:
    cluster = Cluster(2)
    cluster.run("node-0", cluster.pod("a", cpu="2", app="db"))
    cluster.run("node-1", cluster.pod("b", cpu="2", priority=5))
    budget = {"spec": {"selector": {"matchLabels": {"app": "db"}}}}
    cluster.cache.disruption_budgets["", "db"] = msgspec.convert(budget, PodDisruptionBudget)
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("new", priority=7)).failures
    assert failure.nominated_node == "node-1"


def test_preemption_says_why_it_does_not_help() -> None:
    cluster = Cluster(2)
    cluster.run("node-0", cluster.pod("a", priority=1))
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("new", priority=7, cpu="3")).failures
    assert failure.message == (
        "0/2 nodes are available: 2 Insufficient cpu. preemption: 0/2 nodes are available: "
        "2 Preemption is not helpful for scheduling."
    )


def test_a_bound_pod_can_request_a_resource_that_no_node_has() -> None:
    """Counting it raised an `IndexError`, which left its other requests half counted."""
    cluster = Cluster(1)
    container = {"resources": {"requests": {"example.com/gpu": "1", "cpu": "2"}}}
    pod = msgspec.convert({"spec": {"containers": [container]}}, Pod)
    cluster.cache.add_pod(("", "a"), AssignedPod(PodInfoCache().get_or_create(pod), "node-0"))
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("b")).failures
    assert "1 Insufficient cpu" in failure.message


def test_a_replica_prefers_the_node_that_has_pulled_its_image_since_the_last_one() -> None:
    cluster = Cluster(3)
    pod = msgspec.convert({"spec": {"containers": [{"image": "web"}]}}, Pod)
    info = PodInfoCache().get_or_create(pod)
    (first,) = cluster.algorithm.schedule_one(QueuedPod(("", "a"), "a", info, ROW)).bindings
    status = {
        "allocatable": {"cpu": "2", "memory": "4Gi", "pods": "10"},
        "images": [{"names": ["web:latest"], "sizeBytes": 2**31}],
    }
    node = {"metadata": {"name": first.node}, "status": status}
    cluster.cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    (second,) = cluster.algorithm.schedule_one(QueuedPod(("", "b"), "b", info, ROW)).bindings
    assert second.node == first.node
    status["images"] = []
    cluster.cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    (third,) = cluster.algorithm.schedule_one(QueuedPod(("", "c"), "c", info, ROW)).bindings
    assert third.node != first.node


def test_each_victim_uses_up_a_disruption_of_its_budget() -> None:
    """A budget that allowed one disruption lost all its pods on a node."""
    cluster = Cluster(2)
    for name in "ab":
        cluster.run("node-0", cluster.pod(name, app="db"))
    cluster.run("node-1", cluster.pod("c", cpu="2", priority=5))
    budget = {
        "spec": {"selector": {"matchLabels": {"app": "db"}}},
        "status": {"disruptionsAllowed": 1},
    }
    cluster.cache.disruption_budgets["", "db"] = msgspec.convert(budget, PodDisruptionBudget)
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("new", priority=7, cpu="2")).failures
    assert failure.nominated_node == "node-1"


def test_a_nominated_pod_loses_only_its_nomination() -> None:
    """It was deleted like a running pod."""
    cluster = Cluster(1)
    cluster.run("node-0", cluster.pod("low", cpu="2"))
    cluster.algorithm.schedule_one(cluster.pod("middle", priority=1, cpu="2"))
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("high", priority=2, cpu="2")).failures
    assert [key for key, _ in failure.victims] == [("", "low")]
    assert ("", "middle") not in cluster.cache.pods


def test_a_preemptor_gives_up_a_cordoned_node() -> None:
    """It waited for its victims there, which never end if the node is unreachable."""
    cluster = Cluster(2)
    victim = cluster.pod("a", cpu="2", deleted="2026-01-01T00:00:00Z")
    cluster.cache.add_pod(victim.key, AssignedPod(victim.info, "node-0", is_preempted=True))
    cluster.run("node-1", cluster.pod("b", cpu="2", priority=1))
    pod = cluster.pod("new", priority=7)
    assert cluster.algorithm.schedule_one(pod).failures[0].nominated_node == "node-0"
    node = {"metadata": {"name": "node-0"}, "spec": {"unschedulable": True}}
    cluster.cache.nodes.add_or_update_node(msgspec.convert(node, Node))
    assert cluster.algorithm.schedule_one(pod).failures[0].nominated_node == "node-1"


@pytest.mark.parametrize(("last_priority", "nominated"), [(0, "node-29"), (9, "")])
def test_preemption_continues_with_the_untried_nodes(last_priority: int, nominated: str) -> None:
    """A pod with a host port, a claim or affinity only ever tried the first 20 nodes."""
    cluster = Cluster(30)
    for number, priority in enumerate([*[9] * 29, last_priority]):
        cluster.run(f"node-{number}", cluster.pod(f"web-{number}", priority=priority, port=80))
        cluster.run(f"node-{number}", cluster.pod(f"daemon-{number}"))
    pod = cluster.pod("new", priority=7, port=80)
    first, second = (cluster.algorithm.schedule_one(pod).failures[0] for _ in range(2))
    assert second.nominated_node == nominated
    assert (first.has_untried_nodes, second.has_untried_nodes) == (True, False)


def test_preemption_starts_over_if_a_tried_node_has_changed() -> None:
    """The pod missed that change while it tried the other nodes, and waited for five minutes."""
    cluster = Cluster(30)
    for number in range(30):
        cluster.run(f"node-{number}", cluster.pod(f"web-{number}", priority=9, cpu="0", port=80))
        cluster.run(f"node-{number}", cluster.pod(f"batch-{number}", cpu="2"))
    pod = cluster.pod("new", priority=7, port=80)
    cluster.algorithm.schedule_one(pod)
    cluster.cache.remove_pod(("", "web-0"))
    second, third = (cluster.algorithm.schedule_one(pod).failures[0] for _ in range(2))
    assert second.has_untried_nodes
    assert third.nominated_node == "node-0"


def test_a_pod_that_never_preempts_still_overtakes_a_nominated_one() -> None:
    """It waited while a pending pod of lower priority took the free room."""
    cluster = Cluster(1)
    cluster.run("node-0", cluster.pod("low"))
    cluster.algorithm.schedule_one(cluster.pod("middle", priority=1, cpu="2"))
    large = cluster.pod("large", priority=2, cpu="2", policy="Never")
    (failure,) = cluster.algorithm.schedule_one(large).failures
    assert failure.message.endswith("not eligible due to preemptionPolicy=Never.")
    assert (failure.nominated_node, failure.victims) == ("", ())
    assert ("", "middle") in cluster.cache.pods
    small = cluster.pod("small", priority=2, policy="Never")
    (failure,) = cluster.algorithm.schedule_one(small).failures
    assert (failure.nominated_node, failure.victims) == ("node-0", [])
    assert cluster.algorithm.schedule_one(small).bindings == [(small, "node-0")]
    assert ("", "middle") not in cluster.cache.pods


@pytest.mark.parametrize("nominated_count", [0, 1])
def test_a_pod_that_never_preempts_searches_only_nodes_with_nominated_pods(
    nominated_count: int,
) -> None:
    """Each attempt of each pod of a batch queue went through the pods of all nodes."""
    cluster = Cluster(3)
    for number in range(3):
        cluster.run(f"node-{number}", cluster.pod(f"low-{number}", cpu="2"))
    for name in ("removed", "bound", "waiting")[: 2 + nominated_count]:
        pod = cluster.pod(name, priority=1)
        cluster.cache.add_pod(pod.key, AssignedPod(pod.info, "node-1", name, is_nominated=True))
    cluster.cache.remove_pod(("", "removed"))
    cluster.run("node-1", cluster.pod("bound", priority=1))
    framework, info = Framework(cluster.cache), cluster.pod("a", priority=2, policy="Never").info
    result = find_best_preemption_candidate(framework, info, framework.run_filters(info))
    assert result.reasons["Preemption is not helpful for scheduling"] == 3 - nominated_count


@pytest.mark.parametrize("app", ["web", "db"])
def test_a_nominated_pod_satisfies_no_affinity(app: str) -> None:
    """A pod was bound next to one that could still get another node, or none."""
    cluster = Cluster(2)
    cluster.run("node-0", cluster.pod("low", cpu="2"))
    cluster.run("node-1", cluster.pod("high", cpu="2", priority=9))
    database = cluster.pod("db", priority=1, app="db")
    assert cluster.algorithm.schedule_one(database).failures[0].nominated_node == "node-0"
    cluster.cache.remove_pod(("", "low"))
    follower = cluster.pod("follower", cpu="0", near="db", app=app)
    assert not cluster.algorithm.schedule_one(follower).bindings
    cluster.run("node-0", database)
    assert cluster.algorithm.schedule_one(follower).bindings == [(follower, "node-0")]


def test_terminating_pods_do_not_complete_a_group() -> None:
    """The first pod of a recreated Job started alone."""
    cluster = Cluster(1)
    labels = {GROUP_LABEL: "mpi", GROUP_SIZE_LABEL: "2"}
    cluster.run("node-0", cluster.pod("old", deleted="2026-01-01T00:00:00Z", **labels))
    pods = [cluster.pod(name, **labels) for name in "ab"]
    assert not cluster.algorithm.gang_schedule_pod_group(pods).bindings


def test_a_request_of_zero_needs_no_victims() -> None:
    """On a node that was short of that resource, it cost more pods or prevented the preemption."""
    cluster = Cluster(1)
    cluster.run("node-0", cluster.pod("large", cpu="3"))
    cluster.run("node-0", cluster.pod("critical", cpu="3", priority=9))
    cluster.run("node-0", cluster.pod("web", cpu="0", port=80))
    pod = cluster.pod("new", priority=7, cpu="0", port=80)
    (failure,) = cluster.algorithm.schedule_one(pod).failures
    assert [key for key, _ in failure.victims] == [("", "web")]


def test_a_budget_is_respected_beyond_the_first_nodes() -> None:
    """A pod with a host port, a claim or affinity violated it if the first 20 nodes required so."""
    cluster = Cluster(60)
    for number, app in enumerate([*["db"] * 59, "batch"]):
        cluster.run(f"node-{number}", cluster.pod(f"pod-{number}", port=80, app=app))
    budget = {"spec": {"selector": {"matchLabels": {"app": "db"}}}}
    cluster.cache.disruption_budgets["", "db"] = msgspec.convert(budget, PodDisruptionBudget)
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("new", priority=7, port=80)).failures
    assert failure.nominated_node == "node-59"


def test_a_pending_pod_gives_way_before_a_running_one() -> None:
    cluster = Cluster(1)
    running, pending = cluster.pod("running"), cluster.pod("pending")
    started = AssignedPod(running.info, "node-0", start_time="2026-01-01T00:00:00Z")
    cluster.cache.add_pod(running.key, started)
    cluster.cache.add_pod(pending.key, AssignedPod(pending.info, "node-0", is_nominated=True))
    (failure,) = cluster.algorithm.schedule_one(cluster.pod("new", priority=7)).failures
    assert (failure.nominated_node, failure.victims) == ("node-0", [])


def test_a_preemptor_waits_only_for_preempted_pods() -> None:
    """Any pod that was stuck in its termination kept it from preempting again."""
    cluster = Cluster(1)
    cluster.run("node-0", cluster.pod("stuck", cpu="0", deleted="2026-01-01T00:00:00Z"))
    pod = cluster.pod("new", priority=7)
    for name in ("first", "second"):
        cluster.run("node-0", cluster.pod(name, cpu="2"))
        (failure,) = cluster.algorithm.schedule_one(pod).failures
        assert [key for key, _ in failure.victims] == [("", name)]
        cluster.cache.remove_pod(("", name))


def test_a_nominated_pod_does_not_raise_the_minimum_of_a_spread() -> None:
    """A pod exceeded `maxSkew`, relying on one that could still get another node, or none."""
    cluster = Cluster(2)
    cluster.run("node-0", cluster.pod("first", priority=9, app="web"))
    cluster.run("node-1", cluster.pod("low", cpu="2"))
    second = cluster.pod("second", priority=1, cpu="2", app="web")
    assert cluster.algorithm.schedule_one(second).failures[0].nominated_node == "node-1"
    third = cluster.pod("third", spread="web", app="web")
    assert not cluster.algorithm.schedule_one(third).bindings
    cluster.run("node-1", second)
    assert cluster.algorithm.schedule_one(third).bindings == [(third, "node-0")]


async def test_a_spread_does_not_visit_each_nominated_pod() -> None:
    """With 1,000 of them, the dry runs for one more preemptor took seconds."""

    async def calls(nominated_count: int) -> int:
        cluster = Cluster(1)
        framework, info = Framework(cluster.cache), cluster.pod("a", spread="web", app="web").info
        for number in range(nominated_count):
            cluster.cache.add_pod(("", str(number)), AssignedPod(info, "node-0", is_nominated=True))

        async def run_filters() -> None:
            framework.run_filters(info)

        return await calls_on_loop(run_filters)

    assert await calls(200) < 2 * await calls(1)


def test_a_relabeled_pod_keeps_its_anti_affinity() -> None:
    """`matchLabelKeys` was merged again with the new labels, so that the term matched nothing."""
    merged = {"matchExpressions": [{"key": "release", "operator": "In", "values": ["1"]}]}
    term = {"topologyKey": "host", "labelSelector": merged, "matchLabelKeys": ["release"]}
    spec = {"containers": [{}], "affinity": {"podAntiAffinity": {REQUIRED: [term]}}}
    pod = msgspec.convert({"metadata": {"labels": {"release": "2"}}, "spec": spec}, Pod)
    cluster = Cluster(1)
    cluster.run("node-0", QueuedPod(("", "a"), "a", PodInfoCache().get_or_create(pod), ROW))
    assert cluster.algorithm.schedule_one(cluster.pod("b", release="1")).failures
