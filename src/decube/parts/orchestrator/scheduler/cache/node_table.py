"""The table of nodes: one row each, as arrays, so that a pod is compared with all nodes at once.

    row  name    exists  allocatable          used
                         cpu   memory  pods   cpu   memory  pods
    0    node-1  True    4000  8 GiB   110    2500  3 GiB   12
    1    node-2  True    4000  8 GiB   110    100   1 GiB   3
    2            False   0     0       0      0     0       0

A name keeps its row while pods are on the node, also when the node itself is gone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from decube.parts.orchestrator.model.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    resource_values,
)
from decube.parts.orchestrator.scheduler.structs import Node

if TYPE_CHECKING:
    from collections.abc import Mapping

    from numpy.typing import NDArray

    from decube.parts.orchestrator.model.api import Taint

    Flags = NDArray[np.bool_]
    Numbers = NDArray[np.int64]

_ROWS: Final = 64
_ABSENT: Final = Node()


class NodeTable:
    """All nodes. `version` rises with every change of a node, `size` when there are more rows."""

    def __init__(self) -> None:
        self.rows: dict[str, int] = {}
        self.nodes = [_ABSENT] * _ROWS
        self.names = [""] * _ROWS
        self._free = list(reversed(range(_ROWS)))
        self.columns = {CPU: 0, MEMORY: 1, POD_COUNT: 2}
        self.exists: Flags = np.zeros(_ROWS, np.bool_)
        self.allocatable: Numbers = np.zeros((_ROWS, len(self.columns)), np.int64)
        self.used: Numbers = np.zeros_like(self.allocatable)
        self.compared: Numbers = np.zeros((_ROWS, 2), np.int64)
        """The processor time and memory that count when nodes are compared."""
        self.taints: Numbers = np.zeros(_ROWS, np.int64)
        """The number of the node's taints in `taint_sets`."""
        self.taint_sets: list[tuple[Taint, ...]] = [()]
        self.version = 0
        self._domains: dict[str, Numbers] = {}

    @property
    def size(self) -> int:
        """The number of rows."""
        return len(self.names)

    @property
    def count(self) -> int:
        """The number of nodes."""
        return int(np.count_nonzero(self.exists))

    def set(self, node: Node) -> bool:
        """Add or change a node. Returns whether anything changed that matters."""
        row = self.row_of(node.metadata.name)
        before = self.nodes[row]
        if self.exists[row] and _facts(before) == _facts(node):
            return False
        self.nodes[row] = node
        self.exists[row] = True
        amounts = resource_values(parse_resources(node.status.allocatable))
        columns = [self.column_of(name) for name in amounts]
        self.allocatable[row] = 0
        self.allocatable[row, columns] = list(amounts.values())
        taints = tuple(map(_without_time, node.spec.taints))
        if taints not in self.taint_sets:
            self.taint_sets.append(taints)
        self.taints[row] = self.taint_sets.index(taints)
        self._changed()
        return True

    def remove(self, name: str) -> None:
        """Remove a node."""
        row = self.rows.get(name)
        if row is not None and self.exists[row]:
            self.exists[row] = False
            self.nodes[row] = _ABSENT
            self._changed()

    def _changed(self) -> None:
        self.version += 1
        self._domains.clear()

    def row_of(self, name: str) -> int:
        """Return the row of a name, a new one if it has none."""
        row = self.rows.get(name)
        if row is None:
            if not self._free:
                self._make_room()
                rows = reversed(range(self.size))
                self._free = [row for row in rows if not self.names[row]]
            row = self._free.pop()
            self.rows[name], self.names[row] = row, name
        return row

    def column_of(self, resource: str) -> int:
        """Return the column of a resource, a new one if it has none."""
        column = self.columns.setdefault(resource, len(self.columns))
        if column == self.allocatable.shape[1]:
            wider = ((0, 0), (0, 1))
            self.allocatable, self.used = np.pad(self.allocatable, wider), np.pad(self.used, wider)
        return column

    def _make_room(self) -> None:
        """Free the rows of nodes that are gone, or double the number of rows."""
        for row in np.flatnonzero(~self.exists & (self.used[:, self.columns[POD_COUNT]] == 0)):
            del self.rows[self.names[row]]
            self.names[row] = ""
        if len(self.rows) < self.size // 2:
            return
        more = self.size
        self.names += [""] * more
        self.nodes += [_ABSENT] * more
        self.exists, self.taints = np.pad(self.exists, (0, more)), np.pad(self.taints, (0, more))
        longer = ((0, more), (0, 0))
        self.allocatable, self.used, self.compared = (
            np.pad(table, longer) for table in (self.allocatable, self.used, self.compared)
        )
        self._changed()

    def domains(self, topology_key: str) -> Numbers:
        """Return a number for each node that equals those of nodes with the same label; 0: none."""
        found = self._domains.get(topology_key)
        if found is None:
            numbers: dict[str, int] = {}
            found = np.zeros(self.size, np.int64)
            for row in np.flatnonzero(self.exists):
                value = self.nodes[row].metadata.labels.get(topology_key)
                if value is not None:
                    found[row] = numbers.setdefault(value, len(numbers) + 1)
            self._domains[topology_key] = found
        return found


def in_domain(domains: Numbers, counts: Numbers) -> Numbers:
    """Return the sum of the counts in each node's domain; 0 for nodes without one."""
    sums = np.bincount(domains, counts)
    sums[0] = 0
    return sums[domains].astype(np.int64)


def _without_time(taint: Taint) -> Taint:
    """Return a taint without `timeAdded`, so that equally tainted nodes share a set."""
    return {"key": taint["key"], "value": taint.get("value", ""), "effect": taint["effect"]}


def _facts(node: Node) -> tuple[Mapping[str, str], object, Mapping[str, str], object]:
    """Return what matters of a node: most of its changes are heartbeats."""
    return node.metadata.labels, node.spec, node.status.allocatable, node.status.images
