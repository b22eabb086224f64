"""The `TaintToleration` and `NodeUnschedulable` plugins.

Nodes share few distinct taints, so tolerations are matched once for each.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.taints import (
    TAINT_UNSCHEDULABLE,
    find_toleration,
    untolerated_blocking_taints,
)
from decube.parts.orchestrator.scheduler.plugins.interface import (
    MAX_NODE_SCORE,
    PerPodResultCache,
    new_unresolvable_rejection,
    normalize_scores,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube._native import NodeMask, NodeValues
    from decube.parts.orchestrator.model.api import Taint
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeTable
    from decube.parts.orchestrator.scheduler.plugins.interface import Rejections
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo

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
        counts = self._nodes.new_node_values()
        for taint, tainted in self._taints_with_their_nodes():
            is_soft = taint["effect"] == "PreferNoSchedule"
            if is_soft and find_toleration(pod.spec.tolerations, taint) is None:
                counts += self._nodes.new_node_values(1).only_on(tainted)
        return counts

    def _find_tolerated_nodes(self, pod: PodInfo) -> NodeMask:
        rejected = self._nodes.new_node_mask(value=False)
        for taint, tainted in self._taints_with_their_nodes():
            if untolerated_blocking_taints((taint,), pod.spec.tolerations):
                rejected |= tainted
        return ~rejected

    def _taints_with_their_nodes(self) -> Iterator[tuple[Taint, NodeMask]]:
        for (key, value, effect), tainted in self._nodes.nodes_by_taint.items():
            yield {"key": key, "value": value, "effect": effect}, tainted
