"""Runs the filter and score plugins, in kube-scheduler's order and with its default weights.

All filters run on all nodes. A node's reported reasons come from the first filter that rejects it.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

import numpy as np

from decube.parts.orchestrator.scheduler.plugins.image_locality import ImageLocalityPlugin
from decube.parts.orchestrator.scheduler.plugins.node_affinity import NodeAffinityPlugin
from decube.parts.orchestrator.scheduler.plugins.node_ports import NodePortsPlugin
from decube.parts.orchestrator.scheduler.plugins.node_resources import NodeResourcesPlugin
from decube.parts.orchestrator.scheduler.plugins.pod_affinity import InterPodAffinityPlugin
from decube.parts.orchestrator.scheduler.plugins.taint_toleration import (
    NodeUnschedulablePlugin,
    TaintTolerationPlugin,
)
from decube.parts.orchestrator.scheduler.plugins.topology_spread import PodTopologySpreadPlugin
from decube.parts.orchestrator.scheduler.plugins.volume_binding import VolumeBindingPlugin
from decube.parts.orchestrator.scheduler.plugins.volume_limits import (
    NodeVolumeLimitsPlugin,
    VolumeRestrictionsPlugin,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.cache import SchedulerCache
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeMask, NodeValues
    from decube.parts.orchestrator.scheduler.plugins.interface import Rejections
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo

NO_NODES: Final = "no nodes available to schedule pods"


class FilterDiagnosis(NamedTuple):
    """The result of the filter plugins for a pod: feasible nodes, and why the others are not."""

    feasible: NodeMask
    rejections: tuple[Rejections, ...]
    """The result of each filter, in order."""
    exists: NodeMask
    pre_filter_message: str = ""
    """Why the pod is unschedulable whatever the node."""

    def failed_scheduling_message(self, node_count: int) -> str:
        """Return the `FailedScheduling` message, like `FitError.Error`."""
        if self.pre_filter_message:
            return f"0/{node_count} nodes are available: {self.pre_filter_message}."
        return fit_error_message(node_count, self.node_counts_by_rejection_reason())

    def node_counts_by_rejection_reason(self) -> Counter[str]:
        """Return the number of nodes that were rejected for each reason."""
        remaining, counts = self.exists.copy(), Counter[str]()
        for rejections in self.rejections:
            for rejection in rejections:
                counts[rejection.reason] += int(np.count_nonzero(rejection.nodes & remaining))
            for rejection in rejections:
                remaining &= ~rejection.nodes
        return +counts

    def rejection_reasons_for_node(self, row: int) -> list[str]:
        """Return why a node was rejected, according to the first filter plugin that failed."""
        for rejections in self.rejections:
            if reasons := [rejection.reason for rejection in rejections if rejection.nodes[row]]:
                return reasons
        return []

    def preemption_candidate_mask(self) -> NodeMask:
        """Return the rejected nodes on which preemption might help."""
        remaining, resolvable = self.exists.copy(), np.zeros_like(self.exists)
        for rejections in self.rejections:
            rejected, unresolvable = np.zeros_like(remaining), np.zeros_like(remaining)
            for rejection in rejections:
                rejected |= rejection.nodes
                if rejection.unresolvable is not None:
                    unresolvable |= rejection.unresolvable
            resolvable |= rejected & remaining & ~unresolvable
            remaining &= ~rejected
        return resolvable


class ScheduleResult(NamedTuple):
    """The best node for a pod ("" if none fits), and why the filters rejected other nodes."""

    node: str
    diagnosis: FilterDiagnosis


class Framework:
    """Finds the best node for a pod by running the plugins on the scheduler's cache."""

    def __init__(self, cache: SchedulerCache) -> None:
        self.cache = cache
        self.volume_binding = VolumeBindingPlugin(cache)
        self._resources = NodeResourcesPlugin(cache)
        taints = TaintTolerationPlugin(cache.nodes)
        node_affinity = NodeAffinityPlugin(cache.nodes)
        topology_spread = PodTopologySpreadPlugin(cache, node_affinity, taints)
        pod_affinity = InterPodAffinityPlugin(cache)
        self._filters = (
            NodeUnschedulablePlugin(cache.nodes).filter,
            taints.filter,
            node_affinity.filter,
            NodePortsPlugin(cache).filter,
            self._resources.filter,
            VolumeRestrictionsPlugin(cache).filter,
            NodeVolumeLimitsPlugin(cache).filter,
            self.volume_binding.filter,
            topology_spread.filter,
            pod_affinity.filter_affinity,
            pod_affinity.filter_anti_affinity,
            pod_affinity.filter_existing_anti_affinity,
        )
        self._weighted_scorers = (
            (3, taints.score),
            (2, node_affinity.score),
            (2, topology_spread.score),
            (2, pod_affinity.score),
            (1, ImageLocalityPlugin(cache.nodes).score),
        )
        self._round_robin = 0
        # The replicas of an unschedulable pod are not filtered again until the cache changes.
        self._failed: WeakKeyDictionary[PodInfo, tuple[int, ScheduleResult]] = WeakKeyDictionary()

    def find_best_node(self, pod: PodInfo) -> ScheduleResult:
        """Return the feasible node with the highest score. Ties are broken by round robin."""
        version = self.cache.pods_version + self.cache.node_and_storage_generation
        failed_version, failed = self._failed.get(pod, (-1, None))
        if failed is not None and failed_version == version:
            return failed
        diagnosis = self.run_filters(pod)
        if not diagnosis.feasible.any():
            result = ScheduleResult("", diagnosis)
            self._failed[pod] = version, result
            return result
        scores = np.where(diagnosis.feasible, self._run_score_plugins(pod, diagnosis.feasible), -1)
        best_rows = np.flatnonzero(scores == scores.max())
        self._round_robin += 1
        row = best_rows[self._round_robin % len(best_rows)]
        return ScheduleResult(self.cache.nodes.names[row], diagnosis)

    def run_filters(self, pod: PodInfo) -> FilterDiagnosis:
        """Run all filter plugins for a pod on all nodes."""
        exists = self.cache.nodes.exists.copy()
        if message := self.volume_binding.pre_filter(pod):
            return FilterDiagnosis(np.zeros_like(exists), (), exists, message)
        feasible = exists.copy()
        results = []
        for run_filter in self._filters:
            if rejections := run_filter(pod):
                results.append(rejections)
                for rejection in rejections:
                    feasible &= ~rejection.nodes
        return FilterDiagnosis(feasible, tuple(results), exists)

    def _run_score_plugins(self, pod: PodInfo, feasible: NodeMask) -> NodeValues:
        total = self._resources.score(pod)
        for weight, score in self._weighted_scorers:
            scores = score(pod, feasible)
            if scores is not None:
                total = total + weight * scores
        return total


def fit_error_message(node_count: int, reasons: Counter[str]) -> str:
    """Return a message such as "0/5 nodes are available: 5 Insufficient cpu."."""
    counts = sorted(f"{count} {reason}" for reason, count in reasons.items())
    return f"0/{node_count} nodes are available: {', '.join(counts)}." if counts else NO_NODES
