"""The `TaintToleration` and `NodeUnschedulable` plugins.

Nodes share few distinct taints, so tolerations are matched once for each.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.taints import TAINT_UNSCHEDULABLE, find_toleration, untolerated_blocking_taints
from decube.scheduler.plugins.interface import (
    MAX_NODE_SCORE,
    PerPodResultCache,
    new_unresolvable_rejection,
    normalize_scores,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.api import Taint
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.cache.node_table import NodeTable
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.pod_info import PodInfo

_UNSCHEDULABLE: Final[Taint] = {"key": TAINT_UNSCHEDULABLE, "effect": "NoSchedule"}


class NodeUnschedulablePlugin:
    """Filters out cordoned nodes."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes with `spec.unschedulable`, unless the pod tolerates that taint."""
        if find_toleration(pod.spec.tolerations, _UNSCHEDULABLE) is not None:
            return ()
        return (new_unresolvable_rejection("node(s) were unschedulable", self._nodes.cordoned),)


class TaintTolerationPlugin:
    """Filters nodes by `NoSchedule` and `NoExecute` taints, and scores by `PreferNoSchedule`."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._tolerated = PerPodResultCache(self._find_tolerated_nodes)
        self._soft_taints = PerPodResultCache(self._count_untolerated_soft_taints)

    def tolerated_nodes(self, pod: PodInfo) -> NodeMask:
        """Return the nodes whose `NoSchedule` and `NoExecute` taints a pod tolerates."""
        return self._tolerated.get_or_compute(pod, self._nodes.version)

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes with a taint that the pod does not tolerate."""
        return (
            new_unresolvable_rejection(
                "node(s) had untolerated taint(s)", ~self.tolerated_nodes(pod)
            ),
        )

    def should_score(self, pod: PodInfo) -> bool:
        """Return whether a node has a `PreferNoSchedule` taint that a pod does not tolerate."""
        return bool(self._soft_taints.get_or_compute(pod, self._nodes.version) > 0)

    def score(self, pod: PodInfo, feasible: NodeMask) -> NodeValues:
        """Score a node lower for each `PreferNoSchedule` taint that the pod does not tolerate."""
        counts = self._soft_taints.get_or_compute(pod, self._nodes.version)
        return MAX_NODE_SCORE - normalize_scores(counts, feasible)

    def _count_untolerated_soft_taints(self, pod: PodInfo) -> NodeValues:
        return self._count_taints(
            lambda taint: (
                taint["effect"] == "PreferNoSchedule"
                and find_toleration(pod.spec.tolerations, taint) is None
            )
        )

    def _find_tolerated_nodes(self, pod: PodInfo) -> NodeMask:
        blocking = self._count_taints(
            lambda taint: bool(untolerated_blocking_taints((taint,), pod.spec.tolerations))
        )
        return blocking < 1

    def _count_taints(self, predicate: Callable[[Taint], bool]) -> NodeValues:
        """Return how many taints of each node satisfy a predicate."""
        counts = self._nodes.new_node_values()
        for (key, value, effect), tainted in self._nodes.rows_by_taint.items():
            if predicate({"key": key, "value": value, "effect": effect}):
                rows = list(tainted)
                counts.put(rows, counts.take(rows) + 1)
        return counts
