"""The state from which the scheduler decides: nodes, and the pods that are or will be on them."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from decube.parts.orchestrator.model.resource_lists import POD_COUNT
from decube.parts.orchestrator.scheduler.budgets import Budgets
from decube.parts.orchestrator.scheduler.cache.node_table import NodeTable
from decube.parts.orchestrator.scheduler.cache.pod_counts import Tallies
from decube.parts.orchestrator.scheduler.plugins.image_locality import Images
from decube.parts.orchestrator.scheduler.plugins.node_affinity import Matching
from decube.parts.orchestrator.scheduler.plugins.node_resources import Room
from decube.parts.orchestrator.scheduler.plugins.volume_binding import Volumes

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.scheduler.cache.node_table import Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand
    from decube.parts.orchestrator.scheduler.structs import Port

_ROWS_KEPT: Final = 1000


class Placed(NamedTuple):
    """A pod on a node. `since` is when it started."""

    demand: Demand
    node: str
    uid: str = ""
    since: str = ""

    @property
    def priority(self) -> int:
        """How important the pod is."""
        return self.demand.spec.priority


class Cluster:
    """Nodes and placed pods. `freed` rises whenever a pod may fit that did not fit before."""

    def __init__(self) -> None:
        self.nodes = NodeTable()
        self.tallies = Tallies(self.nodes)
        self.pods: dict[ObjectKey, Placed] = {}
        self.on_node: dict[str, dict[ObjectKey, Placed]] = {}
        self.priorities: Counter[int] = Counter()
        self.freed = 0
        self.changes = 0
        self.touched = RowLog()
        self.matching = Matching(self.nodes)
        self.images = Images(self.nodes)
        self.volumes = Volumes(self.nodes)
        self.budgets = Budgets()
        self.room = Room(self)
        self.ports: dict[tuple[str, int], dict[int, list[str]]] = {}
        """The addresses at which each port is in use, by row."""

    def place(self, place: ObjectKey, pod: Placed) -> None:
        """Count a pod on its node, instead of where it was before."""
        before = self.pods.get(place)
        if before is not None and before[:3] == pod[:3]:
            self.pods[place] = self.on_node[pod.node][place] = pod
            return
        if before is not None:
            self.remove(place)
        self.pods[place] = self.on_node.setdefault(pod.node, {})[place] = pod
        self._count(pod, 1)

    def remove(self, place: ObjectKey) -> Placed | None:
        """Count a pod no more, and return it."""
        pod = self.pods.pop(place, None)
        if pod is not None:
            pods = self.on_node[pod.node]
            del pods[place]
            if not pods:
                del self.on_node[pod.node]
            self._count(pod, -1)
            self.freed += 1
        return pod

    def has_less_important(self, demand: Demand) -> bool:
        """Return whether any pod is less important than one with a demand."""
        return any(
            number and priority < demand.spec.priority
            for priority, number in self.priorities.items()
        )

    @contextmanager
    def trial(self) -> Iterator[None]:
        """Remove and place pods to see what happens. In the end, all must be as before."""
        before = self.freed, self.changes
        try:
            yield
        finally:
            self.freed, self.changes = before

    def _count(self, pod: Placed, number: int) -> None:
        row = self.nodes.row_of(pod.node)
        for name, amount in self.needs(pod.demand).items():
            self.nodes.used[row, self.nodes.column_of(name)] += number * amount
        self.nodes.compared[row] += [number * one for one in pod.demand.compared]
        self.tallies.add(pod.demand, row, number)
        self.volumes.uses.count(pod.demand, row, number)
        for port in pod.demand.ports:
            addresses = self.ports.setdefault(key_of(port), {}).setdefault(row, [])
            if number > 0:
                addresses.append(port.host_ip)
            else:
                addresses.remove(port.host_ip)
        self.priorities[pod.priority] += number
        self.touched.add(row)
        self.changes += 1

    @property
    def outside(self) -> int:
        """Rises with every change of nodes and volumes."""
        return self.nodes.version + self.volumes.version

    @staticmethod
    def needs(demand: Demand) -> Mapping[str, int]:
        """Return what a pod uses of each resource; itself is one of the pods."""
        return {**demand.requests, POD_COUNT: 1}


class RowLog:
    """The rows of nodes whose pods changed, in order. Only the latest ones are kept."""

    def __init__(self) -> None:
        self.start = 0
        self._rows: list[int] = []

    @property
    def end(self) -> int:
        """The number of all changes."""
        return self.start + len(self._rows)

    def add(self, row: int) -> None:
        """Add a row."""
        if len(self._rows) >= _ROWS_KEPT:
            del self._rows[: _ROWS_KEPT // 2]
            self.start += _ROWS_KEPT // 2
        self._rows.append(row)

    def since(self, seen: int) -> Numbers:
        """Return the rows after a number of changes."""
        return np.array(self._rows[seen - self.start :])


def key_of(port: Port) -> tuple[str, int]:
    """Return the protocol and number of a port."""
    return port.protocol, port.host_port
