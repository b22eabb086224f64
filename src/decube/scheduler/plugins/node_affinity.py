"""The `NodeAffinity` plugin: `spec.nodeSelector`, and required and preferred node affinity."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.node_affinity import NodeSelectorTermMatcher, RequiredNodeAffinityMatcher
from decube.scheduler.plugins.interface import (
    PerPodResultCache,
    new_unresolvable_rejection,
    normalize_scores,
)

if TYPE_CHECKING:
    from decube.kube.api import PreferredSchedulingTerm
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.cache.node_table import NodeTable
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.pod_info import PodInfo


class NodeAffinityPlugin:
    """Filters nodes by a pod's required node affinity, and scores them by its preferred terms."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._matching = PerPodResultCache(self._nodes_matching_required_affinity)
        self._weights = PerPodResultCache(self._sum_preferred_affinity_weights)

    def matching_nodes(self, pod: PodInfo) -> NodeMask:
        """Return the nodes that satisfy a pod's `nodeSelector` and required node affinity."""
        return self._matching.get_or_compute(pod, self._nodes.version)

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes that do not match the pod's `nodeSelector` or required affinity."""
        reason = "node(s) didn't match Pod's node affinity/selector"
        return (new_unresolvable_rejection(reason, ~self.matching_nodes(pod)),)

    def should_score(self, pod: PodInfo) -> bool:
        """Return whether a pod has preferred node affinity terms."""
        return bool(_preferred_affinity_terms(pod))

    def score(self, pod: PodInfo, feasible: NodeMask) -> NodeValues:
        """Score each node by the weights of the preferred node affinity terms that it matches."""
        return normalize_scores(self._weights.get_or_compute(pod, self._nodes.version), feasible)

    def _nodes_matching_required_affinity(self, pod: PodInfo) -> NodeMask:
        node_selector, node_affinity = pod.spec.node_selector, pod.spec.affinity.node_affinity
        required = RequiredNodeAffinityMatcher(
            {"nodeSelector": node_selector, "affinity": {"nodeAffinity": node_affinity}}
        )
        if required.matches_all_nodes:
            return self._nodes.new_node_mask(value=True)
        return self._nodes_matching_selector(required, required.node_names)

    def _sum_preferred_affinity_weights(self, pod: PodInfo) -> NodeValues:
        weights = self._nodes.new_node_values()
        for term in _preferred_affinity_terms(pod) or ():
            matcher = NodeSelectorTermMatcher(term.get("preference", {}))
            weight = self._nodes.new_node_values(term.get("weight", 0))
            weights += weight.only_on(self._nodes_matching_selector(matcher))
        return weights

    def _nodes_matching_selector(
        self,
        matcher: RequiredNodeAffinityMatcher | NodeSelectorTermMatcher,
        names: list[str] | None = None,
    ) -> NodeMask:
        return self._nodes.mask_of_matching_nodes(
            lambda node: matcher.matches(node.metadata.name, node.metadata.labels), names
        )


def _preferred_affinity_terms(pod: PodInfo) -> list[PreferredSchedulingTerm] | None:
    return pod.spec.affinity.node_affinity.get("preferredDuringSchedulingIgnoredDuringExecution")
