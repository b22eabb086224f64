"""Reads from a workload at rest whether its rollout has ended, and what its budget needs."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.kube.metadata import namespace_of
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import PodDisruptionBudget
    from decube.kube.metadata import Object

LONG_WAIT_S_MAX: Final = 3600.0
"""An object's own timer is waited for up to this length. The report names a longer one."""


def count_outdated_pods(kind: str, workload: Object) -> int:
    """Return how many pods a rollout still has to replace. One that is meant to wait has none."""
    spec, status = workload["spec"], workload.get("status", {})
    strategy = spec.get("updateStrategy", {})
    is_slow = spec.get("minReadySeconds", 0) > LONG_WAIT_S_MAX
    if is_slow or spec.get("paused") or strategy.get("type") == "OnDelete":
        return 0
    if kind == "DaemonSet":
        is_seen = status.get("observedGeneration") == workload["metadata"].get("generation")
        updated = status.get("updatedNumberScheduled", 0) if is_seen else 0
        return int(max(0, status.get("currentNumberScheduled", 0) - updated))
    if kind not in ("Deployment", "StatefulSet"):
        return 0
    kept = strategy.get("rollingUpdate", {}).get("partition", 0)
    return int(max(0, status.get("replicas", 0) - kept - status.get("updatedReplicas", 0)))


class BudgetMinimums:
    """The budgets that need a fixed number of pods. Only evictions respect them."""

    def __init__(self, budgets: Iterable[PodDisruptionBudget]) -> None:
        self._by_namespace = defaultdict[str, list["PodDisruptionBudget"]](list)
        for budget in budgets:
            if budget["spec"].get("selector") is not None:
                self._by_namespace[namespace_of(budget)].append(budget)

    def of(self, workload: Object) -> int:
        """Return how many pods a workload needs for a budget that has no others; else 0."""
        spec = workload["spec"]
        labels = spec.get("template", {}).get("metadata", {}).get("labels") or {}
        for budget in self._by_namespace[namespace_of(workload)]:
            needed = budget["spec"].get("minAvailable")
            is_alone = 0 < budget.get("status", {}).get("expectedPods", 0) == spec.get("replicas")
            selector = budget["spec"]["selector"]
            if isinstance(needed, int) and is_alone and read_selector(selector).matches(labels):
                return needed
        return 0
