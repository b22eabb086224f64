"""The `PodTopologySpread` plugin: `spec.topologySpreadConstraints`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.kube.nodes import LABEL_HOSTNAME, LABEL_ZONE
from decube.scheduler.plugins.interface import (
    MAX_NODE_SCORE,
    FilterRejection,
    PerPodResultCache,
    new_unresolvable_rejection,
)
from decube.scheduler.pod_info import new_spread_constraint
from decube.scheduler.structs import TopologySpreadConstraint

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.plugins.node_affinity import NodeAffinityPlugin
    from decube.scheduler.plugins.taint_toleration import TaintTolerationPlugin
    from decube.scheduler.pod_info import PodInfo, SpreadConstraint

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
        missing_label = skewed = nodes.new_node_mask(value=False)
        labeled = self._nodes_with_topology_labels(constraints, nodes.exists)
        for constraint in constraints:
            spec = constraint.spec
            eligible = self._apply_node_inclusion_policies(pod, constraint, labeled)
            domains = nodes.topology_domain_ids(spec.topology_key)
            missing_label |= (domains < 1) & ~skewed
            has_enough_domains = domains.count_groups(eligible) >= max(spec.min_domains, 1)
            self_match = self._pod_counts.pod_matches_selectors(pod, constraint.selector)
            counts = [self._pod_counts.matching_pods_per_node(constraint.selector)]
            if self._cache.nominated_pods:  # The limit must hold whether or not they arrive.
                counts.append(self._cache.matching_pods_without_nominated(constraint.selector))
            for matching in counts:
                in_domain = matching.only_on(eligible).sum_by_group(domains)
                global_minimum = in_domain.min(eligible) if has_enough_domains else 0
                skewed |= (in_domain > global_minimum + spec.max_skew - self_match) & ~missing_label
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
        total = self._nodes.new_node_values()
        for constraint in constraints:
            spec = constraint.spec
            domains = self._nodes.topology_domain_ids(spec.topology_key)
            matching = self._pod_counts.matching_pods_per_node(constraint.selector)
            if spec.topology_key == LABEL_HOSTNAME:
                domain_count = scored.count()
            else:
                domain_count = domains.count_groups(scored)
                eligible = self._apply_node_inclusion_policies(pod, constraint, labeled)
                matching = matching.only_on(eligible).sum_by_group(domains)
            weight = math.log(domain_count + 2)  # `topologyNormalizingWeight`
            total += (matching * weight + (spec.max_skew - 1)).only_on(domains > 0)
        return self._normalize_scores((total + 0.5).floor(), scored)

    def _normalize_scores(self, values: NodeValues, scored: NodeMask) -> NodeValues:
        """Scale scores so that the lowest raw value scores highest. Unscored nodes get 0."""
        low, high = values.min(scored), values.max(scored)
        if high <= 0:
            return self._nodes.new_node_values(MAX_NODE_SCORE).only_on(scored)
        return ((high + low - values) * MAX_NODE_SCORE // high).only_on(scored)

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
