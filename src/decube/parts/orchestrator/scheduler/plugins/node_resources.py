"""Which nodes have room for a pod, and how well it would fill them.

The answers for each demand are kept. When pods come or go, only the nodes concerned are compared
again, so the replicas of a large Deployment cost little.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import numpy as np

from decube.parts.orchestrator.model.resource_lists import CPU, MEMORY

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand

_BEST: Final = 100


@dataclass(slots=True)
class _Known:
    """What is known for a demand: `lacking` and `impossible` have a row for each resource."""

    state: tuple[int, int]
    seen: int
    resources: list[str]
    lacking: Flags
    impossible: Flags
    scores: Numbers


class Room:
    """The room on the nodes of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._known: WeakKeyDictionary[Demand, _Known] = WeakKeyDictionary()

    def of(self, demand: Demand) -> _Known:
        """Return which nodes lack what, and the scores of all nodes."""
        cluster, nodes = self._cluster, self._cluster.nodes
        state = (nodes.version, nodes.size)
        known = self._known.get(demand)
        if known is None or known.state != state or known.seen < cluster.touched.start:
            resources = [name for name, amount in cluster.needs(demand).items() if amount]
            flags = np.zeros((len(resources), nodes.size), np.bool_)
            scores = np.zeros(nodes.size, np.int64)
            known = _Known(state, 0, resources, flags, flags.copy(), scores)
            self._known[demand] = known
            self._compare(demand, known, np.arange(nodes.size))
        elif known.seen < cluster.touched.end:
            self._compare(demand, known, cluster.touched.since(known.seen))
        known.seen = cluster.touched.end
        return known

    def _compare(self, demand: Demand, known: _Known, rows: Numbers) -> None:
        nodes, needs = self._cluster.nodes, self._cluster.needs(demand)
        for place, name in enumerate(known.resources):
            column = nodes.column_of(name)
            capacity = nodes.allocatable[rows, column]
            known.lacking[place, rows] = needs[name] > capacity - nodes.used[rows, column]
            known.impossible[place, rows] = needs[name] > capacity
        known.scores[rows] = least_allocated(self._cluster, demand, rows)
        known.scores[rows] += balanced(self._cluster, demand, rows)


def least_allocated(cluster: Cluster, demand: Demand, rows: Numbers) -> Numbers:
    """Return how much of each node's processor time and memory stays free."""
    nodes = cluster.nodes
    total, kinds = np.zeros(len(rows), np.int64), np.zeros(len(rows), np.int64)
    for place, name in enumerate((CPU, MEMORY)):
        capacity = nodes.allocatable[rows, nodes.columns[name]]
        free = capacity - nodes.compared[rows, place] - demand.compared[place]
        total += np.maximum(free, 0) * _BEST // np.maximum(capacity, 1)
        kinds += capacity > 0
    return total // np.maximum(kinds, 1)


def balanced(cluster: Cluster, demand: Demand, rows: Numbers) -> Numbers | int:
    """Return whether a pod makes the use of processor time and memory more equal."""
    needed = [demand.requests.get(name, 0) for name in (CPU, MEMORY)]
    if not any(needed):
        return 0
    change = _equality(cluster, rows, needed) - _equality(cluster, rows, [0, 0])
    return _BEST // 2 + (_BEST // 2 + change) // 2


def _equality(cluster: Cluster, rows: Numbers, more: list[int]) -> Numbers:
    """Return a percentage that falls with the difference of the shares in use."""
    nodes = cluster.nodes
    cpu, memory = (nodes.allocatable[rows, nodes.columns[name]] for name in (CPU, MEMORY))
    shares = [
        np.minimum((nodes.used[rows, nodes.columns[name]] + needed) / np.maximum(capacity, 1), 1.0)
        for name, needed, capacity in zip((CPU, MEMORY), more, (cpu, memory), strict=True)
    ]
    difference = np.where((cpu > 0) & (memory > 0), np.abs(shares[0] - shares[1]) / 2, 0.0)
    found: Numbers = ((1 - difference) * _BEST).astype(np.int64)
    return found
