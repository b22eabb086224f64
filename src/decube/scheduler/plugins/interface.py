"""The result types and helpers that all plugins share.

A plugin evaluates one pod on all nodes at once. Its `filter` returns the nodes that it rejects, by
reason. Its `score` returns 0 to 100 for each node, or None if it has no opinion about the pod; only
the scores of feasible nodes are meaningful. The framework calls them only for pods to which they
apply.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.pod_info import PodInfo

MAX_NODE_SCORE: Final = 100


class FilterRejection(NamedTuple):
    """The nodes that a filter plugin rejects for a pod, all for the same reason."""

    reason: str
    nodes: NodeMask
    unresolvable: NodeMask | None = None
    """The rejected nodes where preemption cannot help: `UnschedulableAndUnresolvable`."""


Rejections = tuple[FilterRejection, ...]
type Filter = Callable[[PodInfo], Rejections]
type Scorer = Callable[[PodInfo, NodeMask], NodeValues | None]


def new_unresolvable_rejection(reason: str, nodes: NodeMask) -> FilterRejection:
    """Return a rejection that preemption cannot resolve on any of the nodes."""
    return FilterRejection(reason, nodes, nodes)


def normalize_scores(values: NodeValues, feasible: NodeMask) -> NodeValues:
    """Scale scores so that the best feasible node has 100, like `DefaultNormalizeScore`."""
    return values * MAX_NODE_SCORE // max(1, values.max(feasible))


class PerPodResultCache[ValueT]:
    """Memoizes a plugin's result per pod. Drops all results when the cluster state changes.

    The caller signals such a change by passing a different `version`.
    """

    def __init__(self, compute: Callable[[PodInfo], ValueT]) -> None:
        self._compute = compute
        self._version = -1
        self._values: WeakKeyDictionary[PodInfo, ValueT] = WeakKeyDictionary()

    def get_or_compute(self, pod: PodInfo, version: int) -> ValueT:
        """Return the memoized value for a pod, computing it if necessary."""
        if version != self._version:
            self._version = version
            self._values.clear()
        value = self._values.get(pod)
        if value is None:
            value = self._values[pod] = self._compute(pod)
        return value
