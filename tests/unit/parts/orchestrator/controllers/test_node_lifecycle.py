"""Nodes that fail lose their pods, each after its time, and not all nodes at once."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from tests.support.controllers import world_of

from decube.parts.orchestrator.controllers.node_lifecycle.controller import Nodes
from decube.parts.orchestrator.controllers.node_lifecycle.health import GRACE_S, NodeHealth
from decube.parts.orchestrator.controllers.node_lifecycle.orphaned_pods import WAIT_S, LostPods
from decube.parts.orchestrator.controllers.node_lifecycle.taints import with_taints
from decube.parts.orchestrator.controllers.node_zones import Decision, Health, Zones
from decube.parts.orchestrator.controllers.runtime.plan import Change, Plan, Remove
from decube.parts.orchestrator.registry.strategies.core.nodes import with_not_ready_taint

Object = dict[str, Any]
NOW = datetime(2026, 1, 1, tzinfo=UTC)
STAMP = "2026-01-01T00:00:00Z"
EVICTING = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}


def node(name: str = "n1", ready: str = "True", *taints: Object, **spec: object) -> Object:
    condition = {"type": "Ready", "status": ready, "lastHeartbeatTime": STAMP}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "uid": name, "creationTimestamp": STAMP},
        "spec": {"taints": list(taints), **spec},
        "status": {"conditions": [condition] if ready else []},
    }


def pod(name: str, *tolerations: Object, containers: int = 1) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {
            "nodeName": "n1",
            "containers": [{"name": "a"}] * containers,
            "tolerations": list(tolerations),
        },
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }


def changed(plan: Plan, item: Object) -> Object:
    """Return a node after the only change of a plan."""
    (step,) = plan.steps
    assert isinstance(step, Change)
    return step.change(item)


def test_taints_follow_the_conditions() -> None:
    own = {"key": "dedicated", "effect": "NoSchedule"}
    new = node("n1", "False", own, unschedulable=True)
    taints = with_taints(new, STAMP)["spec"]["taints"]
    assert [(one["key"], one["effect"]) for one in taints] == [
        ("dedicated", "NoSchedule"),
        ("node.kubernetes.io/not-ready", "NoSchedule"),
        ("node.kubernetes.io/unschedulable", "NoSchedule"),
    ]
    well = {**node(), "spec": {"taints": [*taints, EVICTING]}}
    assert changed(Nodes().plan(well, world_of(NOW, well)), well)["spec"] == {"taints": [own]}


def test_a_new_node_gets_no_pods_yet() -> None:
    sent: Object = {"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}
    new = with_not_ready_taint(sent)
    assert [one["key"] for one in new["spec"]["taints"]] == ["a", "node.kubernetes.io/not-ready"]
    assert with_not_ready_taint(new) == new
    for wrong in ({"spec": "x"}, {"spec": {"taints": "a"}}):
        assert with_not_ready_taint(wrong) == wrong
    ready: Object = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    assert with_not_ready_taint(ready) == ready
    assert with_not_ready_taint({"status": {"conditions": "x"}})["spec"]["taints"]


def test_pods_leave_after_the_time_that_they_tolerate() -> None:
    failed = with_taints(node("n1", "Unknown", EVICTING), STAMP)
    short = {"key": EVICTING["key"], "operator": "Exists", "tolerationSeconds": 30}
    pods = (
        pod("now"),
        pod("later", short),
        pod("never", {"operator": "Exists"}),
        pod("record", containers=0),
    )
    nodes = Nodes()

    def evicted(after_s: int) -> tuple[set[str], float | None]:
        world = world_of(NOW + timedelta(seconds=after_s), failed, *pods)
        plan = nodes.plan(failed, world)
        return {step.name for step in plan.steps if isinstance(step, Remove)}, plan.requeue_after_s

    assert evicted(0) == ({"now"}, 30.0)
    assert evicted(30) == ({"now", "later"}, None)


def test_pods_of_a_silent_node_get_no_requests() -> None:
    """An agent that still works may say that its pod is ready: that was overwritten forever."""
    silent = with_taints(node("n1", "Unknown"), STAMP)
    nodes, world = Nodes(), world_of(NOW, silent, pod("a"))
    after = changed(nodes.plan(silent, world), pod("a"))
    assert after["status"]["conditions"][0]["status"] == "False"
    assert nodes.plan(silent, world).steps == []


def test_a_node_is_silent_after_its_grace_period() -> None:
    renewed = {"n1": 0.0}
    health = NodeHealth(lambda name: renewed[name])
    world = world_of(NOW, node())
    assert list(health.plan(world, 1000)) == [[]]
    renewed["n1"] = 1030
    assert list(health.plan(world, 1030 + GRACE_S)) == [[]]
    ((step,),) = health.plan(world, 1031 + GRACE_S)
    assert isinstance(step, Change)
    conditions = step.change(node())["status"]["conditions"]
    assert {one["status"] for one in conditions} == {"Unknown"}
    assert conditions[0]["message"] == "Kubelet stopped posting node status."
    assert len(conditions) == 4


def test_a_look_at_many_nodes_has_pauses() -> None:
    """With 10,000 nodes, all requests waited for 40 ms every five seconds."""
    health = NodeHealth(lambda _: 0.0)
    world = world_of(NOW, *(node(f"n{number}", "") for number in range(1000)))
    assert list(map(len, health.plan(world, 0)))[-1] == 0
    parts = list(map(len, health.plan(world, 100)))
    assert sum(parts) == 1000
    assert max(parts) <= 200


def test_failed_nodes_evict_their_pods_one_after_the_other() -> None:
    def zone(name: str, size: int, failed: int) -> list[Health]:
        return [
            Health(
                f"{name}{place}", name, place >= failed, is_silent=False, is_waiting=place < failed
            )
            for place in range(size)
        ]

    zones = Zones()
    nodes = [*zone("a", 9, 2), *zone("b", 3, 3)]
    assert zones.decide(nodes, 0) == Decision(("a0", "b0"))
    assert zones.decide(nodes, 5) == Decision()
    assert zones.decide(nodes, 10) == Decision(("a0", "b0"))
    # Most nodes of a zone have failed.
    assert zones.decide(zone("a", 9, 5), 100) == Decision()
    assert zones.decide(zone("a", 60, 40), 109) == Decision()
    assert zones.decide(zone("a", 60, 40), 110) == Decision(("a0",))
    assert zones.decide([*zone("a", 2, 2), *zone("b", 3, 3)], 300) == Decision(spares_all=True)


def test_pods_of_a_deleted_node_are_removed() -> None:
    lost, world = LostPods(), world_of(NOW, pod("a"), pod("record", containers=0))
    assert lost.plan(world, 0) == {}
    ending = lost.plan(world, WAIT_S)["n1"]
    (removal,) = ending.removals
    assert isinstance(removal, Remove)
    assert (removal.name, removal.grace_s, len(ending.failures)) == ("a", 0, 1)
    assert lost.plan(world_of(NOW, node(), pod("a")), WAIT_S) == {}


def test_pods_that_cannot_confirm_their_end_wait_for_an_administrator() -> None:
    """So a StatefulSet never has two pods of one name, one of them on a node without contact."""
    stuck = pod("a")
    stuck["metadata"]["deletionTimestamp"] = STAMP
    away = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}
    for found, expected in (
        (node("n1", "Unknown", EVICTING), []),
        (node("n1", "True", away), []),
        (node("n1", "Unknown", EVICTING, away), [("a", 0)]),
    ):
        steps = Nodes().plan(found, world_of(NOW, found, stuck)).steps
        assert [(one.name, one.grace_s) for one in steps if isinstance(one, Remove)] == expected
