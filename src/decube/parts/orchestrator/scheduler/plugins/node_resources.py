"""The `NodeResourcesFit` (`LeastAllocated`) and `NodeResourcesBalancedAllocation` plugins.

Results are memoized by the pod's requests. When pods come or go, only the affected nodes are
evaluated again, so pods of a common size cost little, whatever their workload.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import numpy as np

from decube.parts.orchestrator.model.resource_lists import CPU, MEMORY, POD_COUNT
from decube.parts.orchestrator.scheduler.cache.node_table import CPU_COLUMN, MEMORY_COLUMN
from decube.parts.orchestrator.scheduler.plugins.interface import MAX_NODE_SCORE, FilterRejection

if TYPE_CHECKING:
    from collections.abc import Hashable, Sequence

    from decube.parts.orchestrator.scheduler.cache.cache import SchedulerCache
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeMask, NodeValues
    from decube.parts.orchestrator.scheduler.plugins.interface import Rejections
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo

_Amount: TypeAlias = Any
"""A number for one node, or an array for many. The scores use only operators that both have."""
_MEMOIZED_REQUESTS_MAX: Final = 256
_SINGLE_NODES_MAX: Final = 6
"""Up to this number of changed nodes, plain numbers are faster than arrays."""


class _PodRequestsForScoring(NamedTuple):
    """A pod's CPU and memory requests, as used to score nodes."""

    cpu: int
    memory: int
    non_zero: tuple[int, int]


@dataclass(slots=True)
class _CachedFitAndScores:
    """The filter results and node scores, cached for all pods with the same resource requests."""

    nodes_version: int
    log_position: int
    scored_requests: _PodRequestsForScoring
    fit_checks: list[tuple[int, int, NodeMask]]
    """For each requested resource: its column, the amount, and the mask of its rejection."""
    rejections: Rejections
    scores: NodeValues


class NodeResourcesPlugin:
    """Filters nodes by their free resources, and prefers empty and evenly used nodes."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._nodes = cache.nodes
        self._dirty_rows = cache.dirty_rows
        self._states: dict[Hashable, _CachedFitAndScores] = {}
        """By requests, the most recently used last."""

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject, for each requested resource, the nodes that have too little of it left."""
        return self._filter_and_score_with_cache(pod).rejections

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
            changed = log.node_indexes_changed_since(state.log_position)
            if len(changed) > _SINGLE_NODES_MAX:
                self._filter_and_score_nodes(state, np.array(changed))
            else:
                for row in changed:
                    self._filter_and_score_node(state, row)
        state.log_position = log.end_position
        self._states[requests] = state
        if len(self._states) > _MEMOIZED_REQUESTS_MAX:
            del self._states[next(iter(self._states))]
        return state

    def _filter_and_score_all_nodes(self, pod: PodInfo) -> _CachedFitAndScores:
        nodes, fit_checks, rejections = self._nodes, [], []
        for name, request in pod.requests.items():
            if request:
                column = nodes.get_or_add_resource_column(name)
                insufficient = nodes.new_node_mask(value=False)
                exceeds_allocatable = request > nodes.allocatable[:, column]
                reason = insufficient_resource_reason(name)
                fit_checks.append((column, request, insufficient))
                rejections.append(FilterRejection(reason, insufficient, exceeds_allocatable))
        requests = _PodRequestsForScoring(
            pod.requests.get(CPU, 0), pod.requests.get(MEMORY, 0), pod.non_zero_requests
        )
        scores = np.zeros(nodes.node_array_length, np.int64)
        state = _CachedFitAndScores(
            nodes.version, 0, requests, fit_checks, tuple(rejections), scores
        )
        self._filter_and_score_nodes(state, slice(None))
        return state

    def _filter_and_score_nodes(self, state: _CachedFitAndScores, rows: slice | NodeValues) -> None:
        """Compute whether a pod's requests fit on the given nodes, and these nodes' scores."""
        nodes = self._nodes
        allocatable, requested = list(nodes.allocatable[rows].T), list(nodes.requested[rows].T)
        non_zero = list(nodes.non_zero_requested[rows].T)
        for column, request, insufficient in state.fit_checks:
            insufficient[rows] = request > allocatable[column] - requested[column]
        state.scores[rows] = _least_allocated_plus_balanced_score(
            state.scored_requests, allocatable, requested, non_zero
        )

    def _filter_and_score_node(self, state: _CachedFitAndScores, row: int) -> None:
        """Compute whether a pod's requests fit on one node, and that node's score."""
        nodes = self._nodes
        allocatable = tuple(nodes.allocatable[row].tolist())
        requested = tuple(nodes.requested[row].tolist())
        non_zero = tuple(nodes.non_zero_requested[row].tolist())
        for column, request, insufficient in state.fit_checks:
            insufficient[row] = request > allocatable[column] - requested[column]
        state.scores[row] = _memoized_score(state.scored_requests, allocatable, requested, non_zero)


def insufficient_resource_reason(resource: str) -> str:
    """Return kube-scheduler's reason for a node that has too little of a resource."""
    return "Too many pods" if resource == POD_COUNT else f"Insufficient {resource}"


def _least_allocated_plus_balanced_score(
    pod: _PodRequestsForScoring,
    allocatable: Sequence[_Amount],
    requested: Sequence[_Amount],
    non_zero_requested: Sequence[_Amount],
) -> _Amount:
    least_allocated = _least_allocated_score(pod, allocatable, non_zero_requested)
    return least_allocated + _balanced_allocation_score(pod, allocatable, requested)


# Nodes of one size pass through the same states while replicas fill them.
_memoized_score: Final = lru_cache(256)(_least_allocated_plus_balanced_score)


def _least_allocated_score(
    pod: _PodRequestsForScoring,
    allocatable: Sequence[_Amount],
    non_zero_requested: Sequence[_Amount],
) -> _Amount:
    """Return the mean percentage of CPU and memory that stays free, like `leastResourceScorer`."""
    total = resource_count = 0
    for column in (CPU_COLUMN, MEMORY_COLUMN):
        capacity = allocatable[column]
        free = capacity - non_zero_requested[column] - pod.non_zero[column]
        total += (
            _clamp_to_capacity(free, capacity) * MAX_NODE_SCORE // _replace_zero_with_one(capacity)
        )
        resource_count += 1 * (capacity > 0)
    return total // _replace_zero_with_one(resource_count)


def _balanced_allocation_score(
    pod: _PodRequestsForScoring, allocatable: Sequence[_Amount], requested: Sequence[_Amount]
) -> _Amount:
    """Score nodes by how much the pod improves the balance of their CPU and memory use."""
    if not (pod.cpu or pod.memory):
        return 0
    cpu, memory = requested[CPU_COLUMN], requested[MEMORY_COLUMN]
    before = _cpu_memory_balance_score(allocatable, cpu, memory)
    after = _cpu_memory_balance_score(allocatable, cpu + pod.cpu, memory + pod.memory)
    return MAX_NODE_SCORE // 2 + (MAX_NODE_SCORE // 2 + after - before) // 2


def _cpu_memory_balance_score(
    allocatable: Sequence[_Amount], cpu: _Amount, memory: _Amount
) -> _Amount:
    """Return 100 if equal fractions of CPU and memory are requested, and less as they differ."""
    all_cpu, all_memory = allocatable[CPU_COLUMN], allocatable[MEMORY_COLUMN]
    deviation = (
        abs(
            _requested_fraction_of_capacity(cpu, all_cpu)
            - _requested_fraction_of_capacity(memory, all_memory)
        )
        / 2
    )
    return (1 - deviation * (all_cpu > 0) * (all_memory > 0)) * MAX_NODE_SCORE // 1


def _requested_fraction_of_capacity(requested: _Amount, capacity: _Amount) -> _Amount:
    return _clamp_to_capacity(requested, capacity) / _replace_zero_with_one(capacity)


def _clamp_to_capacity(amount: _Amount, capacity: _Amount) -> _Amount:
    """Clamp a resource amount between 0 and `capacity`. It can be negative after an overflow."""
    return amount * ((amount > 0) & (amount <= capacity)) + capacity * (amount > capacity)


def _replace_zero_with_one(amount: _Amount) -> _Amount:
    return amount + (amount == 0)
