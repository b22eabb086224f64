"""A critical pod takes the place of as few and as unimportant pods as possible."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.agent.node_state.admission import find_insufficient_resources
from decube.agent.pods.preemption import select_pods_to_preempt
from decube.kube.metadata import name_of

if TYPE_CHECKING:
    from decube.kube.api import Pod, ResourceRequirements

CRITICAL = 2_000_000_000


def pod(name: str, cpu: str, priority: int = 0, *, is_guaranteed: bool = False) -> Pod:
    requests = {"cpu": cpu, "memory": "1Mi"}
    resources: ResourceRequirements = {"requests": requests}
    if is_guaranteed:
        resources["limits"] = requests
    return {
        "metadata": {"name": name},
        "spec": {"priority": priority, "containers": [{"resources": resources}]},
    }


def victims(cpu: str, *others: Pod, priority: int = CRITICAL) -> list[str]:
    new = pod("new", cpu, priority)
    shortages = find_insufficient_resources(new, others, {"cpu": "10"})
    return list(map(name_of, select_pods_to_preempt(new, shortages, others)))


def test_guaranteed_pods_go_last_and_small_pods_first() -> None:
    full = (pod("sure", "5", is_guaranteed=True), pod("large", "3"), pod("small", "2"))
    assert victims("0", *full) == []
    assert victims("1", *full) == ["small"]
    assert victims("5", *full) == ["large", "small"]
    assert victims("6", *full) == ["sure", "small"]


def test_no_pod_is_preempted_in_vain() -> None:
    full = (pod("critical", "9", CRITICAL), pod("usual", "1"))
    assert victims("2", *full) == []
    assert victims("2", *full, priority=CRITICAL + 1000) == ["critical"]
