"""The report of a simulated cluster."""

from __future__ import annotations

from typing import Any

from decube.agent.simulation.capacity_planning import summarize_cluster_allocation


def node(name: str, cpu: str) -> dict[str, Any]:
    allocatable = {"cpu": cpu, "memory": "4Gi", "pods": "10"}
    return {"metadata": {"name": name}, "status": {"allocatable": allocatable}}


def pod(phase: str, node_name: str = "", reason: str = "") -> dict[str, Any]:
    requests = {"cpu": "500m", "memory": "1Gi"}
    unschedulable = {"type": "PodScheduled", "status": "False", "message": reason}
    return {
        "spec": {
            "containers": [{"name": "a", "resources": {"requests": requests}}],
            **({"nodeName": node_name} if node_name else {}),
        },
        "status": {"phase": phase, "conditions": [unschedulable] if reason else []},
    }


def test_nodes_are_as_full_as_their_pods_request() -> None:
    pods = [pod("Running", "a"), pod("Running", "a"), pod("Succeeded", "b")]
    usage = summarize_cluster_allocation([node("a", "1"), node("b", "3")], pods)
    assert (usage.pods, usage.running, usage.ended, usage.waiting) == (3, 2, 1, {})
    cpu, memory = usage.shares["cpu"], usage.shares["memory"]
    assert (cpu.total, cpu.fullest, cpu.emptiest) == (0.25, 1.0, 0.0)
    assert (memory.total, memory.fullest) == (0.25, 0.5)


def test_waiting_pods_are_counted_by_reason() -> None:
    pods = [pod("Pending", reason="no cpu"), pod("Pending", reason="no cpu"), pod("Pending")]
    assert summarize_cluster_allocation([node("a", "1")], pods).waiting == {
        "no cpu": 2,
        "not started yet": 1,
    }
