"""Nodes that fail lose their pods, each after its time, and not all nodes at once."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.node_lifecycle.controller import NodeLifecycleController
from decube.controllers.node_lifecycle.health import (
    NODE_MONITOR_GRACE_S,
    EvictionTaintDecision,
    NodeHealth,
    NodeHealthTracker,
    ZoneEvictionLimiter,
)
from decube.controllers.node_lifecycle.monitor import ORPHAN_QUARANTINE_S, OrphanedPodCollector
from decube.controllers.node_lifecycle.taints import with_condition_taints
from decube.controllers.runtime.plan import DeleteStep, ReconcilePlan, UpdateStep
from decube.registry.strategies.core.nodes import with_not_ready_taint

NOW = datetime(2026, 1, 1, tzinfo=UTC)
STAMP = "2026-01-01T00:00:00Z"
EVICTING = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}


def node(name: str = "n1", ready: str = "True", *taints: Json, **spec: object) -> Json:
    condition = {"type": "Ready", "status": ready, "lastHeartbeatTime": STAMP}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "uid": name, "creationTimestamp": STAMP},
        "spec": {"taints": list(taints), **spec},
        "status": {"conditions": [condition] if ready else []},
    }


def pod(name: str, *tolerations: Json, containers: int = 1) -> Json:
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


def changed(plan: ReconcilePlan, item: Json) -> Json:
    """Return a node after the only change of a plan."""
    (step,) = plan.steps
    assert isinstance(step, UpdateStep)
    return step.mutate(item)


def test_taints_follow_the_conditions() -> None:
    own = {"key": "dedicated", "effect": "NoSchedule"}
    new = node("n1", "False", own, unschedulable=True)
    taints = with_condition_taints(new, STAMP)["spec"]["taints"]
    assert [(taint["key"], taint["effect"]) for taint in taints] == [
        ("dedicated", "NoSchedule"),
        ("node.kubernetes.io/not-ready", "NoSchedule"),
        ("node.kubernetes.io/unschedulable", "NoSchedule"),
    ]
    well = {**node(), "spec": {"taints": [*taints, EVICTING]}}
    assert changed(NodeLifecycleController().plan(well, snapshot_of(NOW, well)), well)["spec"] == {
        "taints": [own]
    }


def test_a_new_node_gets_no_pods_yet() -> None:
    sent: Json = {"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}
    new = with_not_ready_taint(sent)
    assert [taint["key"] for taint in new["spec"]["taints"]] == [
        "a",
        "node.kubernetes.io/not-ready",
    ]
    assert with_not_ready_taint(new) == new
    for wrong in ({"spec": "x"}, {"spec": {"taints": "a"}}):
        assert with_not_ready_taint(wrong) == wrong
    ready: Json = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    assert with_not_ready_taint(ready) == ready
    assert with_not_ready_taint({"status": {"conditions": "x"}})["spec"]["taints"]


def test_pods_leave_after_the_time_that_they_tolerate() -> None:
    failed = with_condition_taints(node("n1", "Unknown", EVICTING), STAMP)
    short = {"key": EVICTING["key"], "operator": "Exists", "tolerationSeconds": 30}
    pods = (
        pod("now"),
        pod("later", short),
        pod("never", {"operator": "Exists"}),
        pod("record", containers=0),
    )
    nodes = NodeLifecycleController()

    def evicted(after_s: int) -> tuple[set[str], float | None]:
        snapshot = snapshot_of(NOW + timedelta(seconds=after_s), failed, *pods)
        plan = nodes.plan(failed, snapshot)
        return {
            step.name for step in plan.steps if isinstance(step, DeleteStep)
        }, plan.requeue_after_s

    assert evicted(0) == ({"now"}, 30.0)
    assert evicted(30) == ({"now", "later"}, None)


@pytest.mark.parametrize(
    ("unreachable_s", "not_ready_s", "remaining_s"),
    [(6000, 300, 300), (1200, 1200, 200), (1200, 6000, 200)],
)
def test_another_taint_is_tolerated_from_its_start_until_the_first_deadline(
    unreachable_s: int, not_ready_s: int, remaining_s: int
) -> None:
    """A node that returned, and was briefly not ready, lost the pods that had waited for it."""
    not_ready = {"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}
    database = pod(
        "a",
        {**EVICTING, "tolerationSeconds": unreachable_s},
        {**not_ready, "tolerationSeconds": not_ready_s},
    )
    nodes = NodeLifecycleController()
    nodes.plan(node("n1", "Unknown", EVICTING), snapshot_of(NOW, database))
    later = snapshot_of(NOW + timedelta(seconds=1000), database)
    assert nodes.plan(node("n1", "False", EVICTING), later).requeue_after_s == remaining_s


def test_pods_of_an_unreachable_node_get_no_requests() -> None:
    """An agent that still works may say that its pod is ready: that was overwritten forever."""
    unreachable = with_condition_taints(node("n1", "Unknown"), STAMP)
    nodes, snapshot = NodeLifecycleController(), snapshot_of(NOW, unreachable, pod("a"))
    after = changed(nodes.plan(unreachable, snapshot), pod("a"))
    assert after["status"]["conditions"][0]["status"] == "False"
    assert nodes.plan(unreachable, snapshot).steps, "a failed write is repeated"
    newer_pod = snapshot_of(NOW, unreachable, node("n2"), pod("a"))
    assert nodes.plan(unreachable, newer_pod).steps == []


def test_a_terminating_pod_of_an_unreachable_node_stops_serving() -> None:
    unreachable, ending = with_condition_taints(node("n1", "Unknown"), STAMP), pod("a")
    ending["metadata"]["deletionTimestamp"] = STAMP
    plan = NodeLifecycleController().plan(unreachable, snapshot_of(NOW, unreachable, ending))
    assert changed(plan, ending)["status"]["conditions"][0]["status"] == "False"


def test_each_outage_of_a_dedicated_node_starts_anew() -> None:
    """Its permanent taint used up `tolerationSeconds`, and only its first outage marked pods."""
    dedicated = {"key": "dedicated", "effect": "NoExecute"}
    database = pod("a", dedicated, {**EVICTING, "tolerationSeconds": 300})
    failed = with_condition_taints(node("n1", "Unknown", dedicated, EVICTING), STAMP)
    healthy, nodes = node("n1", "True", dedicated), NodeLifecycleController()
    for day, others in enumerate(([], [node("n2")])):
        now = NOW + timedelta(days=day)
        assert nodes.plan(healthy, snapshot_of(now, database)).steps == []
        plan = nodes.plan(failed, snapshot_of(now + timedelta(hours=1), *others, database))
        assert plan.requeue_after_s == 300
        assert changed(plan, database)["status"]["conditions"][0]["status"] == "False"


def test_a_node_that_is_excluded_from_zone_health_still_loses_its_pods() -> None:
    failed = node("n1", "Unknown")
    failed["metadata"]["labels"] = {"node.kubernetes.io/exclude-disruption": ""}
    snapshot = snapshot_of(NOW, failed, node("n2"))
    (steps,) = NodeHealthTracker().check_heartbeats_and_plan_updates(snapshot, 0, lambda _: 0.0)
    taints = changed(ReconcilePlan(steps), failed)["spec"]["taints"]
    assert taints == [{**EVICTING, "timeAdded": STAMP}]


def test_a_node_is_unreachable_after_its_grace_period() -> None:
    renewed = {"n1": 0.0}
    health = NodeHealthTracker()
    snapshot = snapshot_of(NOW, node())
    assert list(health.check_heartbeats_and_plan_updates(snapshot, 1000, renewed.__getitem__)) == [
        []
    ]
    renewed["n1"] = 1030
    assert list(
        health.check_heartbeats_and_plan_updates(
            snapshot, 1030 + NODE_MONITOR_GRACE_S, renewed.__getitem__
        )
    ) == [[]]
    ((step,),) = health.check_heartbeats_and_plan_updates(
        snapshot, 1031 + NODE_MONITOR_GRACE_S, renewed.__getitem__
    )
    assert isinstance(step, UpdateStep)
    conditions = step.mutate(node())["status"]["conditions"]
    assert {condition["status"] for condition in conditions} == {"Unknown"}
    assert conditions[0]["message"] == "Kubelet stopped posting node status."
    assert len(conditions) == 4


def test_a_pass_over_many_nodes_yields_in_batches() -> None:
    """With 10,000 nodes, all requests waited for 40 ms every five seconds."""
    health = NodeHealthTracker()
    snapshot = snapshot_of(NOW, *(node(f"n{number}", "") for number in range(1000)))
    assert (
        list(map(len, health.check_heartbeats_and_plan_updates(snapshot, 0, lambda _: 0.0)))[-1]
        == 0
    )
    parts = list(map(len, health.check_heartbeats_and_plan_updates(snapshot, 100, lambda _: 0.0)))
    assert sum(parts) == 1000
    assert max(parts) <= 200


@pytest.mark.parametrize(
    ("returns_per_pass", "first_lost_s"),
    [(0, 45), (5, 75), (1, 165)],
    ids=["outage", "crowd", "trickle"],
)
def test_no_node_is_lost_while_a_crowd_returns(returns_per_pass: int, first_lost_s: int) -> None:
    """After a restart, the nodes that the server had not yet got to were marked as unreachable."""
    names = [f"n{number}" for number in range(90)]
    health, snapshot = NodeHealthTracker(), snapshot_of(NOW, *map(node, names))
    renewed, back = dict.fromkeys(names, 0.0), 0
    for now_s in range(0, 200, 5):
        back += returns_per_pass if now_s >= 15 else 0
        renewed |= dict.fromkeys(names[:-1][:back], now_s)
        if any(
            list(health.check_heartbeats_and_plan_updates(snapshot, now_s, renewed.__getitem__))
        ):
            break
    assert now_s == first_lost_s


def test_nodes_of_which_every_second_renewal_arrives_are_no_crowd() -> None:
    """While another server could not forward renewals, each lost node was found 2 minutes late."""
    names = [f"n{number}" for number in range(400)]
    health, snapshot = NodeHealthTracker(), snapshot_of(NOW, *map(node, ["lost", *names]))
    renewed = {"lost": 0.0}
    for now_s in range(0, 200, 5):
        renewed |= {name: now_s - (now_s + at) % 20 for at, name in enumerate(names)}
        if any(
            list(health.check_heartbeats_and_plan_updates(snapshot, now_s, renewed.__getitem__))
        ):
            break
    assert now_s == 45


def test_failed_nodes_evict_their_pods_one_after_the_other() -> None:
    def zone(name: str, size: int, failed: int) -> list[NodeHealth]:
        return [
            NodeHealth(
                f"{name}{index}",
                name,
                index >= failed,
                is_unreachable=False,
                needs_taint=index < failed,
            )
            for index in range(size)
        ]

    zones = ZoneEvictionLimiter()
    nodes = [*zone("a", 9, 2), *zone("b", 3, 3)]
    assert zones.choose_nodes_to_taint(nodes, 0) == EvictionTaintDecision(("a0", "b0"))
    assert zones.choose_nodes_to_taint(nodes, 5) == EvictionTaintDecision()
    assert zones.choose_nodes_to_taint(nodes, 10) == EvictionTaintDecision(("a0", "b0"))
    # Most nodes of a zone have failed.
    assert zones.choose_nodes_to_taint(zone("a", 9, 5), 100) == EvictionTaintDecision()
    assert zones.choose_nodes_to_taint(zone("a", 60, 40), 109) == EvictionTaintDecision()
    assert zones.choose_nodes_to_taint(zone("a", 60, 40), 110) == EvictionTaintDecision(("a0",))
    assert zones.choose_nodes_to_taint(
        [*zone("a", 2, 2), *zone("b", 3, 3)], 300
    ) == EvictionTaintDecision(is_full_disruption=True)


def test_pods_of_a_deleted_node_are_removed() -> None:
    lost, snapshot = OrphanedPodCollector(), snapshot_of(NOW, pod("a"), pod("record", containers=0))
    assert lost.plan(snapshot, 0) == {}
    cleanup = lost.plan(snapshot, ORPHAN_QUARANTINE_S)["n1"]
    (removal,) = cleanup.deletions
    assert isinstance(removal, DeleteStep)
    assert (removal.name, removal.grace_period_s, len(cleanup.status_updates)) == ("a", 0, 1)
    assert lost.plan(snapshot_of(NOW, node(), pod("a")), ORPHAN_QUARANTINE_S) == {}


def test_a_record_does_not_shorten_the_quarantine_of_a_missing_node() -> None:
    lost, record = OrphanedPodCollector(), pod("record", containers=0)
    assert lost.plan(snapshot_of(NOW, record), 0) == {}
    assert lost.plan(snapshot_of(NOW, record, pod("a")), ORPHAN_QUARANTINE_S) == {}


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
        steps = NodeLifecycleController().plan(found, snapshot_of(NOW, found, stuck)).steps
        assert [
            (step.name, step.grace_period_s) for step in steps if isinstance(step, DeleteStep)
        ] == expected


def test_a_disruption_has_the_generation_of_its_pod() -> None:
    """The condition had no `observedGeneration`."""
    victim, tainted = pod("a"), node("n1", "True", {"key": "away", "effect": "NoExecute"})
    victim["metadata"]["generation"] = 2
    eviction = NodeLifecycleController().plan(tainted, snapshot_of(NOW, tainted, victim)).steps[-1]
    lost, snapshot = OrphanedPodCollector(), snapshot_of(NOW, victim)
    lost.plan(snapshot, 0)
    (failure,) = lost.plan(snapshot, ORPHAN_QUARANTINE_S)["n1"].status_updates
    assert isinstance(eviction, DeleteStep)
    assert isinstance(failure, UpdateStep)
    assert failure.mutate(victim)["status"]["observedGeneration"] == 2
    for update in (eviction.after[0], failure):
        assert update.mutate(victim)["status"]["conditions"][-1]["observedGeneration"] == 2
