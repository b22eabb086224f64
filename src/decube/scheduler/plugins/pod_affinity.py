"""The `InterPodAffinity` plugin: affinity and anti-affinity between pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.scheduler.plugins.interface import (
    MAX_NODE_SCORE,
    FilterRejection,
    new_unresolvable_rejection,
)

if TYPE_CHECKING:
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.pod_info import PodInfo

_HARD_POD_AFFINITY_WEIGHT: Final = 1
"""The score weight of an existing pod's required affinity to the incoming pod."""


class InterPodAffinityPlugin:
    """Filters and scores nodes by the affinity terms of the incoming pod and of existing pods."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._nodes = cache.nodes
        self._pod_counts = cache.pod_counts
        self._cache = cache

    def filter_affinity(self, pod: PodInfo) -> Rejections:
        """Reject the nodes that violate the pod's required affinity, like `satisfyPodAffinity`.

        Accepts every node with the topology labels if no existing pod matches the affinity terms
        but the incoming pod does. A nominated pod satisfies no term: it may get another node.
        """
        nodes = self._nodes
        selectors = [term.selector for term in pod.required_affinity]
        keys = [term.topology_key for term in pod.required_affinity]
        matching = self._pod_counts.matching_pods_per_node(*selectors)
        has_match = any((nodes.topology_domain_ids(key) > 0) & (matching > 0) for key in keys)
        is_first = not has_match and self._pod_counts.pod_matches_selectors(pod, *selectors)
        matching = self._cache.matching_pods_without_nominated(*selectors)
        rejected = nodes.new_node_mask(value=False)
        for key in keys:
            rejected |= (
                nodes.topology_domain_ids(key)
                if is_first
                else nodes.sum_by_topology_domain(key, matching)
            ) < 1
        return (new_unresolvable_rejection("node(s) didn't match pod affinity rules", rejected),)

    def filter_anti_affinity(self, pod: PodInfo) -> Rejections:
        """Reject the nodes that violate the pod's required anti-affinity."""
        rejected = self._nodes.new_node_mask(value=False)
        for term in pod.required_anti_affinity:
            matching = self._pod_counts.matching_pods_per_node(term.selector)
            rejected |= self._nodes.sum_by_topology_domain(term.topology_key, matching) > 0
        return (FilterRejection("node(s) didn't match pod anti-affinity rules", rejected),)

    def filter_existing_anti_affinity(self, pod: PodInfo) -> Rejections:
        """Reject the nodes where the pod would violate an existing pod's required anti-affinity."""
        existing_terms = self._pod_counts.affinity_terms_selecting_pod(pod)
        if not existing_terms:
            return ()
        rejected = self._nodes.new_node_mask(value=False)
        for existing, counts in existing_terms:
            if existing.is_required_anti_affinity:
                rejected |= (
                    self._nodes.sum_by_topology_domain(existing.term.topology_key, counts) > 0
                )
        return (
            FilterRejection("node(s) didn't satisfy existing pods anti-affinity rules", rejected),
        )

    def score(self, pod: PodInfo, feasible: NodeMask) -> NodeValues | None:
        """Score nodes by the preferred pod affinity of this pod, and by existing pods' terms."""
        pod_counts = self._pod_counts
        existing_terms = pod_counts.affinity_terms_selecting_pod(pod)
        if not (pod.preferred_affinity or existing_terms):
            return None
        terms = [
            (term, pod_counts.matching_pods_per_node(term.selector))
            for term in pod.preferred_affinity
        ]
        terms += [
            (existing.term, counts)
            for existing, counts in existing_terms
            if not existing.is_required_anti_affinity
        ]
        total = None
        for term, counts in terms:
            if counts > 0:
                weight = term.weight or _HARD_POD_AFFINITY_WEIGHT
                weighted = self._nodes.sum_by_topology_domain(term.topology_key, counts) * weight
                total = weighted if total is None else total + weighted
        if total is None:
            return None
        low, high = total.min(feasible), total.max(feasible)
        if high == low:
            return None
        return ((total - low) / (high - low) * MAX_NODE_SCORE).floor()
