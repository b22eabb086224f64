"""Runs the filter and score plugins, in kube-scheduler's order and with its default weights.

Filters run on all nodes. A node's reported reasons come from the first filter that rejects it.

Like upstream's `PreFilter` and `PreScore`, a first step skips the plugins that cannot apply to a
pod. It also runs the filters that read only Node objects. Replicas share it until a node changes.
"""

from __future__ import annotations

from collections import Counter
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

from decube.scheduler.plugins.disk_images import DiskImagesPlugin
from decube.scheduler.plugins.image_locality import ImageLocalityPlugin
from decube.scheduler.plugins.image_version import ImageVersionPlugin
from decube.scheduler.plugins.interface import (
    PerPodResultCache,
    new_unresolvable_rejection,
    normalize_scores,
)
from decube.scheduler.plugins.node_affinity import NodeAffinityPlugin
from decube.scheduler.plugins.node_ports import NodePortsPlugin
from decube.scheduler.plugins.node_resources import NodeResourcesPlugin
from decube.scheduler.plugins.pod_affinity import InterPodAffinityPlugin
from decube.scheduler.plugins.taint_toleration import NodeUnschedulablePlugin, TaintTolerationPlugin
from decube.scheduler.plugins.topology_spread import PodTopologySpreadPlugin
from decube.scheduler.plugins.volume_binding import VolumeBindingPlugin
from decube.scheduler.plugins.volume_limits import NodeVolumeLimitsPlugin, VolumeRestrictionsPlugin

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.plugins.dynamic_resources import DeviceFit
    from decube.scheduler.plugins.interface import Filter, Rejections, Scorer
    from decube.scheduler.pod_info import PodInfo

NO_NODES: Final = "no nodes available to schedule pods"
_DECISIVE: Final = 100
"""The weight of DeCube's own scores: each of their steps outweighs all others together."""


class FilterDiagnosis(NamedTuple):
    """The result of the filter plugins for a pod: feasible nodes, and why the others are not."""

    feasible: NodeMask
    rejections: tuple[Rejections, ...]
    """The result of each filter, in order."""
    exists: NodeMask
    pre_filter_message: str = ""
    """Why the pod is unschedulable whatever the node."""
    has_devices: bool = False
    """Whether the last rejections are those of `DynamicResources`."""

    def failed_scheduling_message(self, node_count: int) -> str:
        """Return the `FailedScheduling` message, like `FitError.Error`."""
        if self.pre_filter_message:
            return f"0/{node_count} nodes are available: {self.pre_filter_message}."
        return fit_error_message(node_count, self.node_counts_by_rejection_reason())

    def node_counts_by_rejection_reason(self) -> Counter[str]:
        """Return the number of nodes that were rejected for each reason."""
        remaining, counts = self.exists, Counter[str]()
        for rejections in self.rejections:
            for rejection in rejections:
                counts[rejection.reason] += (rejection.nodes & remaining).count()
            for rejection in rejections:
                remaining &= ~rejection.nodes
        return +counts

    def rejection_reasons_for_node(self, row: int) -> list[str]:
        """Return why a node was rejected, according to the first filter plugin that failed."""
        for rejections in self.rejections:
            if reasons := [rejection.reason for rejection in rejections if rejection.nodes[row]]:
                return reasons
        return []

    def resolvable_nodes(self) -> NodeMask:
        """Return the nodes that no filter rejects for a reason that preemption cannot resolve."""
        nodes = self.exists
        for rejection in chain.from_iterable(self.rejections):
            if rejection.unresolvable is not None:
                nodes &= ~rejection.unresolvable
        return nodes

    def nodes_where_preemption_might_help(self) -> NodeMask:
        """Return the rejected nodes on which preemption might satisfy the first failed filter."""
        remaining = resolvable = self.exists
        for rejections in self.rejections:
            reached = remaining
            for rejection in rejections:
                remaining &= ~rejection.nodes
                if rejection.unresolvable is not None:
                    resolvable &= ~(rejection.unresolvable & reached)
        return resolvable & ~remaining


class ScheduleResult(NamedTuple):
    """The best node for a pod ("" if none fits), and why the filters rejected other nodes."""

    node: str
    diagnosis: FilterDiagnosis


class _PreFilterState(NamedTuple):
    """The cached PreFilter result of a `PodInfo`, valid until a node changes."""

    diagnosis: FilterDiagnosis
    """The result of the filters that read only Node objects."""
    filters: list[Filter]
    """The remaining filters that apply."""
    weighted_scorers: list[tuple[int, Scorer]]


class Framework:
    """Finds the best node for a pod by running the plugins on the scheduler's cache."""

    def __init__(self, cache: SchedulerCache) -> None:
        self.cache = cache
        self.volume_binding = VolumeBindingPlugin(cache)
        self._unschedulable = NodeUnschedulablePlugin(cache.nodes)
        self._taints = TaintTolerationPlugin(cache.nodes)
        self._node_affinity = NodeAffinityPlugin(cache.nodes)
        self._ports = NodePortsPlugin(cache)
        self._resources = NodeResourcesPlugin(cache)
        self._volume_restrictions = VolumeRestrictionsPlugin(cache)
        self._volume_limits = NodeVolumeLimitsPlugin(cache)
        self._topology_spread = PodTopologySpreadPlugin(cache, self._node_affinity, self._taints)
        self._pod_affinity = InterPodAffinityPlugin(cache)
        self._images = ImageLocalityPlugin(cache.nodes)
        self._image_versions = ImageVersionPlugin(cache)
        self._disk_images = DiskImagesPlugin(cache)
        self._states = PerPodResultCache(self._pre_filter)
        self._round_robin = 0
        # The replicas of an unschedulable pod are not filtered again until the cache changes.
        self._failed: WeakKeyDictionary[PodInfo, tuple[int, ScheduleResult]] = WeakKeyDictionary()

    def find_best_node(self, pod: PodInfo, devices: DeviceFit | None = None) -> ScheduleResult:
        """Return the feasible node with the highest score. Ties are broken by round robin."""
        version = self.cache.pods_version + self.cache.node_and_storage_generation
        failed_version, failed = self._failed.get(pod, (-1, None))
        if failed is not None and failed_version == version and devices is None:
            return failed
        state = self._states.get_or_compute(pod, self.cache.nodes.version_with_images)
        diagnosis = self._run_filter_phase(pod, state)
        if devices is not None:
            diagnosis = _add_device_rejections(diagnosis, pod, devices)
        if not diagnosis.feasible:
            result = ScheduleResult("", diagnosis)
            if devices is None:
                self._failed[pod] = version, result
            return result
        scores = self._run_score_plugins(pod, state, diagnosis.feasible)
        if devices is not None and devices.scores is not None:
            scores = scores + normalize_scores(devices.scores, diagnosis.feasible) * 2
        best = diagnosis.feasible & ~(scores < scores.max(diagnosis.feasible))
        self._round_robin += 1
        row = best.nth_row(self._round_robin % best.count())
        return ScheduleResult(self.cache.nodes.names[row], diagnosis)

    def run_filters(self, pod: PodInfo) -> FilterDiagnosis:
        """Run the filter plugins for a pod on all nodes."""
        state = self._states.get_or_compute(pod, self.cache.nodes.version_with_images)
        return self._run_filter_phase(pod, state)

    def _pre_filter(self, pod: PodInfo) -> _PreFilterState:
        """Run a pod's cordon, taint and node affinity filters; list the other plugins it needs."""
        node_filters = (self._unschedulable.filter, self._taints.filter, self._node_affinity.filter)
        filters: list[tuple[object, Filter]] = [
            (pod.host_ports, self._ports.filter),
            (True, self._resources.filter),
            (pod.claims, self._volume_restrictions.filter),
            (pod.claims, self._volume_limits.filter),
            (pod.claims, self.volume_binding.filter),
            (pod.hard_spread_constraints, self._topology_spread.filter),
            (pod.required_affinity, self._pod_affinity.filter_affinity),
            (pod.required_anti_affinity, self._pod_affinity.filter_anti_affinity),
            (True, self._pod_affinity.filter_existing_anti_affinity),
        ]
        scorers: list[tuple[object, int, Scorer]] = [
            (self._taints.should_score(pod), 3, self._taints.score),
            (self._node_affinity.should_score(pod), 2, self._node_affinity.score),
            (True, 2, self._topology_spread.score),
            (True, 2, self._pod_affinity.score),
            (self._images.should_score(pod), 1, self._images.score),
            (self._image_versions.should_score(pod), _DECISIVE, self._image_versions.score),
            (pod.claims, _DECISIVE, self._disk_images.score),
        ]
        exists = self.cache.nodes.exists.copy()
        return _PreFilterState(
            _run_filter_plugins(node_filters, pod, FilterDiagnosis(exists, (), exists)),
            [run_filter for applies, run_filter in filters if applies],
            [(weight, score) for applies, weight, score in scorers if applies],
        )

    def _run_filter_phase(self, pod: PodInfo, state: _PreFilterState) -> FilterDiagnosis:
        if pod.claims and (message := self.volume_binding.pre_filter(pod)):
            nowhere = self.cache.nodes.new_node_mask(value=False)
            return FilterDiagnosis(nowhere, (), state.diagnosis.exists, message)
        return _run_filter_plugins(state.filters, pod, state.diagnosis)

    def _run_score_plugins(
        self, pod: PodInfo, state: _PreFilterState, feasible: NodeMask
    ) -> NodeValues:
        """Return the total score of each node, which is meaningful only for feasible ones."""
        total = self._resources.score(pod)
        for weight, score in state.weighted_scorers:
            scores = score(pod, feasible)
            if scores is not None:
                total += scores * weight
        return total


def _run_filter_plugins(
    filters: Iterable[Filter], pod: PodInfo, earlier: FilterDiagnosis
) -> FilterDiagnosis:
    """Run filter plugins for a pod, and return their results merged with the `earlier` results."""
    feasible, results = earlier.feasible, earlier.rejections
    for run_filter in filters:
        if rejections := run_filter(pod):
            results += (rejections,)
            for rejection in rejections:
                feasible &= ~rejection.nodes
    return FilterDiagnosis(feasible, results, earlier.exists)


def _add_device_rejections(
    earlier: FilterDiagnosis, pod: PodInfo, devices: DeviceFit
) -> FilterDiagnosis:
    rejections = devices.rejections
    errors = (item.reason for item in devices.selector_errors if item.nodes & earlier.feasible)
    if message := earlier.pre_filter_message or devices.message or next(errors, ""):
        rejections = (new_unresolvable_rejection(message, earlier.exists),)
    diagnosis = _run_filter_plugins([lambda _: rejections], pod, earlier)
    return diagnosis._replace(pre_filter_message=message, has_devices=True)


def fit_error_message(node_count: int, reasons: Counter[str]) -> str:
    """Return a message such as "0/5 nodes are available: 5 Insufficient cpu."."""
    counts = sorted(f"{count} {reason}" for reason, count in reasons.items())
    return f"0/{node_count} nodes are available: {', '.join(counts)}." if counts else NO_NODES
