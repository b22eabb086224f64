"""Which nodes a pod selects and tolerates. It depends only on the nodes themselves.

The answers are kept for each demand until a node changes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

import numpy as np

from decube.parts.orchestrator.model.node_affinity import NodeTermMatcher
from decube.parts.orchestrator.model.taints import find_toleration, untolerated_taints

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, NodeTable, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand
    from decube.parts.orchestrator.scheduler.structs import Node


class Matching:
    """The nodes that match each demand."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._version = -1
        self._selected: WeakKeyDictionary[Demand, Flags] = WeakKeyDictionary()
        self._tolerated: WeakKeyDictionary[Demand, Flags] = WeakKeyDictionary()
        self._cordoned: Flags = np.zeros(0, np.bool_)
        self._preferred: WeakKeyDictionary[Demand, Numbers] = WeakKeyDictionary()

    def _refresh(self) -> None:
        if self._version != self._nodes.version:
            self._version = self._nodes.version
            self._selected.clear()
            self._tolerated.clear()
            self._preferred.clear()
            self._cordoned = np.array([node.spec.unschedulable for node in self._nodes.nodes])

    def cordoned(self) -> Flags:
        """Return the nodes that take no new pods."""
        self._refresh()
        return self._cordoned

    def selected(self, demand: Demand) -> Flags:
        """Return the nodes that a pod's selector and node affinity allow."""
        self._refresh()
        found = self._selected.get(demand)
        if found is None:
            found = self._selected[demand] = self._select(demand)
        return found

    def _select(self, demand: Demand) -> Flags:
        affinity = demand.node_affinity
        if affinity.matches_all:
            return np.ones(self._nodes.size, np.bool_)
        return self._each(
            lambda node: affinity.matches(node.metadata.name, node.metadata.labels)
        ).astype(np.bool_)

    def _each(self, value: Callable[[Node], int]) -> Numbers:
        """Return a value for each node."""
        found = np.zeros(self._nodes.size, np.int64)
        for row in np.flatnonzero(self._nodes.exists):
            found[row] = value(self._nodes.nodes[row])
        return found

    def tolerated(self, demand: Demand) -> Flags:
        """Return the nodes whose taints a pod tolerates."""
        self._refresh()
        found = self._tolerated.get(demand)
        if found is None:
            sets = [
                not untolerated_taints(taints, demand.tolerations)
                for taints in self._nodes.taint_sets
            ]
            found = self._tolerated[demand] = np.array(sets)[self._nodes.taints]
        return found

    def preferred(self, demand: Demand) -> Numbers:
        """Return the sum of the weights of a pod's preferences that each node meets."""
        self._refresh()
        found = self._preferred.get(demand)
        if found is None:
            terms = [
                (term["weight"], NodeTermMatcher(term["preference"]))
                for term in demand.preferred_nodes
            ]
            found = self._preferred[demand] = self._each(
                lambda node: sum(
                    weight
                    for weight, term in terms
                    if term.matches(node.metadata.name, node.metadata.labels)
                )
            )
        return found

    def discouraging_taints(self, demand: Demand) -> Numbers:
        """Return the number of each node's taints that a pod would rather avoid."""
        sets = [
            sum(
                taint["effect"] == "PreferNoSchedule"
                and find_toleration(demand.tolerations, taint) is None
                for taint in taints
            )
            for taints in self._nodes.taint_sets
        ]
        return np.array(sets, np.int64)[self._nodes.taints]
