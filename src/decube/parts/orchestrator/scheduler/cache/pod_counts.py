"""How many pods of each kind are on each node, kept up to date as pods come and go.

A tally counts the pods that belong to a set of peers, or the pods that demand a certain neighbour.
It is made when a pod first asks for it, so clusters without affinity pay nothing.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.scheduler.cache.node_table import NodeTable, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand, Near, Peers

_SETS_MAX: Final = 1000
Wish = tuple[str, "Near"]
"""A neighbour that pods on a node demand: near, apart or preferred."""


class Tallies:
    """The pods on nodes, by demand, and the tallies made from them."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._placed: dict[Demand, Counter[int]] = {}
        self._peers: dict[tuple[Peers, ...], Numbers] = {}
        self._wishes: dict[Wish, Numbers] = {}
        self._size = nodes.size
        self.namespaces: dict[str, Mapping[str, str]] = {}
        # For each demand, what it counts for. Emptied when there is something new to count.
        self._counted: dict[Demand, list[Numbers]] = {}
        self._wished: dict[Demand, list[tuple[Wish, Numbers]]] = {}

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> None:
        """Change the labels of a namespace; None: it is gone."""
        if self.namespaces.get(name) == labels:
            return
        if labels is None:
            del self.namespaces[name]
        else:
            self.namespaces[name] = labels
        self._forget()

    def _forget(self) -> None:
        """Count again when somebody asks."""
        self._peers.clear()
        self._counted.clear()
        self._wished.clear()

    def add(self, demand: Demand, row: int, number: int) -> None:
        """Count a pod on a node; -1: not any more."""
        self._fit()
        on_nodes = self._placed.setdefault(demand, Counter())
        on_nodes[row] += number
        if not on_nodes[row]:
            del on_nodes[row]
        for tally in self._counted_for(demand):
            tally[row] += number
        for wish in _wishes_of(demand):
            if wish not in self._wishes:
                self._wishes[wish] = np.zeros(self._size, np.int64)
                self._wished.clear()
            self._wishes[wish][row] += number
        if not on_nodes:
            self._remove(demand)

    def _remove(self, demand: Demand) -> None:
        """Forget a demand of which there are no more pods."""
        del self._placed[demand]
        self._counted.pop(demand, None)
        for wish in _wishes_of(demand):
            if wish in self._wishes and not self._wishes[wish].any():
                del self._wishes[wish]
                self._wished.clear()

    def _fit(self) -> None:
        """Make all tallies as long as the table of nodes."""
        if self._size == self._nodes.size:
            return
        more = (0, self._nodes.size - self._size)
        self._size = self._nodes.size
        self._wishes = {wish: np.pad(tally, more) for wish, tally in self._wishes.items()}
        self._forget()

    def _counted_for(self, demand: Demand) -> list[Numbers]:
        found = self._counted.get(demand)
        if found is None:
            found = self._counted[demand] = [
                tally for peers, tally in self._peers.items() if self._contain(peers, demand)
            ]
        return found

    def _contain(self, peers: tuple[Peers, ...], demand: Demand) -> bool:
        return all(one.contains(demand, self.namespaces) for one in peers)

    def peers(self, *peers: Peers) -> Numbers:
        """Return how many pods on each node belong to all of some sets."""
        self._fit()
        found = self._peers.get(peers)
        if found is None:
            if len(self._peers) >= _SETS_MAX:
                self._peers.clear()
            found = np.zeros(self._size, np.int64)
            for demand, on_nodes in self._placed.items():
                if self._contain(peers, demand):
                    found[list(on_nodes)] += list(on_nodes.values())
            self._peers[peers] = found
            self._counted.clear()
        return found

    def wishes(self, demand: Demand) -> list[tuple[Wish, Numbers]]:
        """Return the wishes about neighbours with a demand, and how many pods have each."""
        self._fit()
        found = self._wished.get(demand)
        if found is None:
            found = self._wished[demand] = [
                (wish, tally)
                for wish, tally in self._wishes.items()
                if wish[1].peers.contains(demand, self.namespaces)
            ]
        return found


def _wishes_of(demand: Demand) -> list[Wish]:
    return [
        (name, near)
        for name, wanted in (
            ("near", demand.near),
            ("apart", demand.apart),
            ("preferred", demand.preferred),
        )
        for near in wanted
    ]
