"""The `PodTopologySpread` plugin: `spec.topologySpreadConstraints`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, SupportsInt

import numpy as np

from decube.parts.orchestrator.model.nodes import LABEL_HOSTNAME, LABEL_ZONE
from decube.parts.orchestrator.scheduler.plugins.interface import (
    MAX_NODE_SCORE,
    FilterRejection,
    PerPodResultCache,
    new_unresolvable_rejection,
)
from decube.parts.orchestrator.scheduler.pod_info import new_spread_constraint
from decube.parts.orchestrator.scheduler.structs import TopologySpreadConstraint

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.scheduler.cache.cache import SchedulerCache
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeMask, NodeValues
    from decube.parts.orchestrator.scheduler.plugins.interface import Rejections
    from decube.parts.orchestrator.scheduler.plugins.node_affinity import NodeAffinityPlugin
    from decube.parts.orchestrator.scheduler.plugins.taint_toleration import TaintTolerationPlugin
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo, SpreadConstraint

_REASON: Final = "node(s) didn't match pod topology spread constraints"
_DEFAULT_CONSTRAINTS: Final = (
    TopologySpreadConstraint(3, LABEL_HOSTNAME, "ScheduleAnyway"),
    TopologySpreadConstraint(5, LABEL_ZONE, "ScheduleAnyway"),
)


class PodTopologySpreadPlugin:
    """Filters nodes by `DoNotSchedule` constraints, and scores them by `ScheduleAnyway` ones."""

    def __init__(
        self, cache: SchedulerCache, affinity: NodeAffinityPlugin, taints: TaintTolerationPlugin
    ) -> None:
        self._cache = cache
        self._nodes = cache.nodes
        self._pod_counts = cache.pod_counts
        self._affinity = affinity
        self._taints = taints
        self._soft_constraints = PerPodResultCache(self._soft_or_default_constraints)

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes that lack a topology label, or where `maxSkew` would be exceeded."""
        constraints = pod.hard_spread_constraints
        nodes = self._nodes
        missing_label, skewed = (
            nodes.new_node_mask(value=False),
            nodes.new_node_mask(value=False),
        )
        labeled = self._nodes_with_topology_labels(constraints, nodes.exists)
        for constraint in constraints:
            spec, eligible = (
                constraint.spec,
                self._apply_node_inclusion_policies(pod, constraint, labeled),
            )
            domains = nodes.topology_domain_ids(spec.topology_key)
            missing_label |= (domains == 0) & ~skewed
            has_enough_domains = len(np.unique(domains[eligible])) >= max(spec.min_domains, 1)
            self_match = self._pod_counts.pod_matches_selectors(pod, constraint.selector)
            counts = [self._pod_counts.matching_pods_per_node(constraint.selector)]
            if self._cache.nominated_pods:  # The limit must hold whether or not they arrive.
                counts.append(self._cache.matching_pods_without_nominated(constraint.selector))
            for matching in counts:
                in_domain = nodes.sum_by_topology_domain(spec.topology_key, matching * eligible)
                global_minimum = int(in_domain[eligible].min()) if has_enough_domains else 0
                skewed |= (in_domain + self_match - global_minimum > spec.max_skew) & ~missing_label
        return (
            new_unresolvable_rejection(f"{_REASON} (missing required label)", missing_label),
            FilterRejection(_REASON, skewed),
        )

    def score(self, pod: PodInfo, feasible: NodeMask) -> NodeValues | None:
        """Prefer the nodes whose topology domains have the fewest matching pods."""
        version = self._cache.default_selectors.version
        if not (constraints := self._soft_constraints.get_or_compute(pod, version)):
            return None
        # The system's default constraints also apply to nodes without the topology labels.
        explicit = constraints if pod.spec.topology_spread_constraints else ()
        labeled = self._nodes_with_topology_labels(explicit, self._nodes.exists)
        scored = self._nodes_with_topology_labels(explicit, feasible)
        total = np.zeros(self._nodes.node_array_length)
        for constraint in constraints:
            spec = constraint.spec
            domains = self._nodes.topology_domain_ids(spec.topology_key)
            matching = self._pod_counts.matching_pods_per_node(constraint.selector)
            if spec.topology_key == LABEL_HOSTNAME:
                weight = _topology_normalizing_weight(np.count_nonzero(scored))
                total += np.where(domains > 0, matching * weight + (spec.max_skew - 1), 0)
            else:
                # Computed for the domains, of which there are few, and then looked up by node.
                weight = _topology_normalizing_weight(
                    np.count_nonzero(np.bincount(domains[scored]))
                )
                counts = np.bincount(
                    domains,
                    matching * self._apply_node_inclusion_policies(pod, constraint, labeled),
                )
                by_domain = counts * weight + (spec.max_skew - 1)
                by_domain[0] = 0
                total += by_domain[domains]
        return _normalize_scores_lower_is_better(np.rint(total).astype(np.int64), scored)

    def _soft_or_default_constraints(self, pod: PodInfo) -> tuple[SpreadConstraint, ...]:
        if pod.spec.topology_spread_constraints:
            return pod.soft_spread_constraints
        labels = self._cache.default_selectors.selector_for_pod(pod)
        specs = () if labels.is_everything else _DEFAULT_CONSTRAINTS
        return tuple(new_spread_constraint(spec, labels, pod.namespace) for spec in specs)

    def _nodes_with_topology_labels(
        self, constraints: Iterable[SpreadConstraint], nodes: NodeMask
    ) -> NodeMask:
        """Keep only the nodes that have the `topologyKey` label of every spread constraint."""
        for constraint in constraints:
            nodes = nodes & (self._nodes.topology_domain_ids(constraint.spec.topology_key) > 0)
        return nodes

    def _apply_node_inclusion_policies(
        self, pod: PodInfo, constraint: SpreadConstraint, nodes: NodeMask
    ) -> NodeMask:
        """Keep the nodes that a constraint's `nodeAffinityPolicy` and `nodeTaintsPolicy` admit."""
        if constraint.spec.node_affinity_policy == "Honor":
            nodes = nodes & self._affinity.matching_nodes(pod)
        if constraint.spec.node_taints_policy == "Honor":
            nodes = nodes & self._taints.tolerated_nodes(pod)
        return nodes


def _topology_normalizing_weight(domain_count: SupportsInt) -> float:
    """Return a constraint's weight by its number of domains, like `topologyNormalizingWeight`."""
    return float(np.log(int(domain_count) + 2))


def _normalize_scores_lower_is_better(values: NodeValues, scored: NodeMask) -> NodeValues:
    """Scale node scores so that the lowest raw value scores highest. Unscored nodes get 0."""
    scored_values = values[scored]
    if not len(scored_values):
        return np.zeros_like(values)
    low, high = scored_values.min(), scored_values.max()
    if not high:
        return np.where(scored, MAX_NODE_SCORE, 0)
    return np.where(scored, MAX_NODE_SCORE * (high + low - values) // high, 0)
