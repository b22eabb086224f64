"""The `NodeResourcesFit` (`LeastAllocated`) and `NodeResourcesBalancedAllocation` plugins.

Results are memoized by the pod's requests. When pods come or go, only the affected nodes are
evaluated again, so pods of a common size cost little, whatever their workload.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import methodcaller
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.resource_lists import CPU, MEMORY, POD_COUNT
from decube.scheduler.plugins.interface import MAX_NODE_SCORE, FilterRejection

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator

    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.pod_info import PodInfo

_MEMOIZED_REQUESTS_MAX: Final = 256
type _RowSelector = Callable[[NodeValues], NodeValues]
"""Returns the values of the nodes that have to be evaluated."""


class _ScoredResource(NamedTuple):
    """CPU or memory on some nodes, as the scores see it."""

    exists: NodeMask
    free_percent: NodeValues
    """With the new pod, by `non_zero_requests`."""
    requested_fraction: NodeValues
    requested_fraction_with_pod: NodeValues


@dataclass(slots=True)
class _CachedFitAndScores:
    """The filter results and node scores, cached for all pods with the same resource requests."""

    nodes_version: int
    log_position: int
    rejections: dict[str, FilterRejection]
    """By the name of each requested resource."""
    scores: NodeValues


class NodeResourcesPlugin:
    """Filters nodes by their free resources, and prefers empty and evenly used nodes."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._nodes = cache.nodes
        self._devices = cache.devices
        self._dirty_rows = cache.dirty_rows
        self._states: dict[Hashable, _CachedFitAndScores] = {}
        """By requests, the most recently used last."""

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject, for each requested resource, the nodes that have too little of it left."""
        rejections = self._filter_and_score_with_cache(pod).rejections
        for name in pod.extended_resources:
            if name in self._devices.class_names_by_resource:
                # On the other nodes, the pod gets a claim instead.
                has_own = self._nodes.resource(name).allocatable > 0
                is_small = self._nodes.resource(name).allocatable < pod.requests[name]
                reason, nodes, _ = rejections[name]
                own = FilterRejection(reason, nodes & has_own, is_small & has_own)
                rejections = {**rejections, name: own}
        return tuple(rejections.values())

    def score(self, pod: PodInfo) -> NodeValues:
        """Return the sum of the least-allocated and the balanced-allocation score of each node."""
        return self._filter_and_score_with_cache(pod).scores

    def _filter_and_score_with_cache(self, pod: PodInfo) -> _CachedFitAndScores:
        nodes, log = self._nodes, self._dirty_rows
        requests = (pod.non_zero_requests, *pod.requests.items())
        state = self._states.pop(requests, None)
        if state is None or state.nodes_version != nodes.version or state.log_position < log.start:
            state = self._filter_and_score_all_nodes(pod)
        elif state.log_position < log.end_position:
            self._update_nodes(state, pod, log.node_indexes_changed_since(state.log_position))
        state.log_position = log.end_position
        self._states[requests] = state
        if len(self._states) > _MEMOIZED_REQUESTS_MAX:
            del self._states[next(iter(self._states))]
        return state

    def _filter_and_score_all_nodes(self, pod: PodInfo) -> _CachedFitAndScores:
        rejections = {
            name: FilterRejection(
                insufficient_resource_reason(name),
                self._free_amount(name, _all_rows) < request,
                unresolvable=self._nodes.resource(name).allocatable < request,
            )
            for name, request in pod.requests.items()
            if request
        }
        return _CachedFitAndScores(self._nodes.version, 0, rejections, self._score(pod, _all_rows))

    def _update_nodes(self, state: _CachedFitAndScores, pod: PodInfo, rows: list[int]) -> None:
        select = methodcaller("take", rows)
        for name, rejection in state.rejections.items():
            rejection.nodes.put(rows, self._free_amount(name, select) < pod.requests[name])
        state.scores.put(rows, self._score(pod, select))

    def _free_amount(self, name: str, select: _RowSelector) -> NodeValues:
        resource = self._nodes.resource(name)
        return select(resource.allocatable) - select(resource.requested.values)

    def _score(self, pod: PodInfo, select: _RowSelector) -> NodeValues:
        cpu, memory = self._scored_resources(pod, select)
        scores = _least_allocated_score(cpu, memory)
        if pod.requests.get(CPU) or pod.requests.get(MEMORY):
            scores += _balanced_allocation_score(cpu, memory)
        return scores

    def _scored_resources(self, pod: PodInfo, select: _RowSelector) -> Iterator[_ScoredResource]:
        for name, non_zero_totals, non_zero_request in zip(
            (CPU, MEMORY), self._nodes.non_zero_requested, pod.non_zero_requests, strict=True
        ):
            resource = self._nodes.resource(name)
            allocatable, requested = select(resource.allocatable), select(resource.requested.values)
            free = allocatable - select(non_zero_totals.values) - non_zero_request
            divisor = allocatable.at_least(1)
            yield _ScoredResource(
                allocatable > 0,
                free.at_least(0) * MAX_NODE_SCORE // divisor,
                (requested / divisor).at_most(1),
                ((requested + pod.requests.get(name, 0)) / divisor).at_most(1),
            )


def insufficient_resource_reason(resource: str) -> str:
    """Return kube-scheduler's reason for a node that has too little of a resource."""
    return "Too many pods" if resource == POD_COUNT else f"Insufficient {resource}"


def _all_rows(values: NodeValues) -> NodeValues:
    return values


def _least_allocated_score(cpu: _ScoredResource, memory: _ScoredResource) -> NodeValues:
    """Return the mean free percentage of the resources of a node, like `leastResourceScorer`."""
    total, has_both = cpu.free_percent + memory.free_percent, cpu.exists & memory.exists
    return (total // 2).only_on(has_both) + total.only_on(~has_both)


def _balanced_allocation_score(cpu: _ScoredResource, memory: _ScoredResource) -> NodeValues:
    """Score nodes by how much the pod improves the balance of their CPU and memory use."""
    before = _balance(cpu.requested_fraction, memory.requested_fraction)
    after = _balance(cpu.requested_fraction_with_pod, memory.requested_fraction_with_pod)
    improvement = (after - before).only_on(cpu.exists & memory.exists)
    return (improvement + MAX_NODE_SCORE // 2) // 2 + MAX_NODE_SCORE // 2


def _balance(cpu_fraction: NodeValues, memory_fraction: NodeValues) -> NodeValues:
    """Return 100 if equal fractions of CPU and memory are requested, and less as they differ."""
    deviation = abs(cpu_fraction - memory_fraction) / 2
    return ((1 - deviation) * MAX_NODE_SCORE).floor()
