"""All nodes as rows of NumPy arrays, so that a plugin evaluates a pod on all nodes at once.

    row  name    exists  allocatable          requested
                         cpu   memory  pods   cpu   memory  pods
    0    node-1  True    4000  8 GiB   110    2500  3 GiB   12
    1    node-2  True    4000  8 GiB   110    100   1 GiB   3
    2            False   0     0       0      0     0       0

A deleted node keeps its row while pods are still assigned to it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np
from numpy.typing import NDArray

from decube.parts.orchestrator.model.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    resource_list_to_integers,
)
from decube.parts.orchestrator.scheduler.structs import Node

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.api import Taint
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo

NodeMask = NDArray[np.bool_]
"""A boolean for each row of the node table."""
NodeValues = NDArray[np.int64]
"""An integer for each row of the node table."""
CPU_COLUMN: Final = 0
MEMORY_COLUMN: Final = 1
_INITIAL_ROWS: Final = 64
_NO_NODE: Final = Node()


class NodeTable:
    """The scheduler's nodes and their resources, as NumPy arrays. `version` counts node changes."""

    def __init__(self) -> None:
        self.node_array_length = _INITIAL_ROWS
        """The length of the per-node arrays, including entries that no node uses."""
        self.rows: dict[str, int] = {}
        self.nodes = [_NO_NODE] * _INITIAL_ROWS
        self.names = [""] * _INITIAL_ROWS
        self._free_rows = list(reversed(range(_INITIAL_ROWS)))
        self.columns = {CPU: CPU_COLUMN, MEMORY: MEMORY_COLUMN, POD_COUNT: 2}
        self.exists: NodeMask = np.zeros(_INITIAL_ROWS, np.bool_)
        self.allocatable: NodeValues = np.zeros((_INITIAL_ROWS, len(self.columns)), np.int64)
        self.requested: NodeValues = np.zeros_like(self.allocatable)
        self.non_zero_requested: NodeValues = np.zeros((_INITIAL_ROWS, 2), np.int64)
        """The sums of the pods' `non_zero_requests`: CPU and memory."""
        self.taint_sets: list[tuple[Taint, ...]] = [()]
        """The distinct values of `spec.taints`."""
        self.taint_set_index: NodeValues = np.zeros(_INITIAL_ROWS, np.int64)
        self.image_sizes: dict[str, dict[int, int]] = {}
        """For each name of an image, its size by the rows of the nodes that have it."""
        self.version = 0
        self._domains: dict[str, NodeValues] = {}
        self._names_by_label: dict[str, dict[str | None, list[str]]] = {}

    @property
    def node_count(self) -> int:
        """The number of nodes."""
        return int(np.count_nonzero(self.exists))

    def add_or_update_node(self, node: Node) -> None:
        """Add or update a node, ignoring updates that do not affect scheduling."""
        row = self.get_or_add_node_index(node.metadata.name)
        if self.exists[row] and _node_fields_affecting_scheduling(
            self.nodes[row]
        ) == _node_fields_affecting_scheduling(node):
            return
        self._store_node_and_update_image_sizes(row, node)
        self.exists[row] = True
        allocatable = resource_list_to_integers(parse_resources(node.status.allocatable))
        columns = [self.get_or_add_resource_column(name) for name in allocatable]
        self.allocatable[row] = 0
        self.allocatable[row, columns] = list(allocatable.values())
        taints = tuple(map(_taint_without_time_added, node.spec.taints))
        if taints not in self.taint_sets:
            self.taint_sets.append(taints)
        self.taint_set_index[row] = self.taint_sets.index(taints)
        self._invalidate_node_label_caches()

    def remove(self, name: str) -> None:
        """Mark a node as deleted."""
        row = self.rows.get(name)
        if row is not None and self.exists[row]:
            self.exists[row] = False
            self._store_node_and_update_image_sizes(row, _NO_NODE)
            self._invalidate_node_label_caches()

    def add_or_subtract_pod_requests(self, pod: PodInfo, row: int, delta: int) -> None:
        """Add a pod's requests to those of its node (`delta` 1), or subtract them (-1)."""
        for name, amount in pod.requests.items():
            if name not in self.columns:
                self.get_or_add_resource_column(name)
            self.requested[row, self.columns[name]] += delta * amount
        cpu, memory = pod.non_zero_requests
        self.non_zero_requested[row, CPU_COLUMN] += delta * cpu
        self.non_zero_requested[row, MEMORY_COLUMN] += delta * memory

    def get_or_add_node_index(self, name: str) -> int:
        """Return a node's index in the per-node arrays, allocating one if necessary."""
        row = self.rows.get(name)
        if row is None:
            if not self._free_rows:
                self._compact_or_grow_node_arrays()
                self._free_rows = [
                    row for row in reversed(range(self.node_array_length)) if not self.names[row]
                ]
            row = self._free_rows.pop()
            self.rows[name], self.names[row] = row, name
        return row

    def get_or_add_resource_column(self, resource: str) -> int:
        """Return the index of a resource, such as `cpu`, in the arrays. Adds it if it is new."""
        column = self.columns.setdefault(resource, len(self.columns))
        if column == self.allocatable.shape[1]:
            one_more_column = ((0, 0), (0, 1))
            self.allocatable = np.pad(self.allocatable, one_more_column)
            self.requested = np.pad(self.requested, one_more_column)
        return column

    def new_node_mask(self, *, value: bool) -> NodeMask:
        """Return a boolean array with one element per node, all set to `value`."""
        return (np.ones if value else np.zeros)(self.node_array_length, np.bool_)

    def mask_of_matching_nodes(
        self, predicate: Callable[[Node], bool], names: list[str] | None = None
    ) -> NodeMask:
        """Return a boolean array that selects the existing nodes that satisfy a predicate.

        With `names`, only these nodes are tested, like upstream's `PreFilterResult.NodeNames`.
        """
        mask = self.new_node_mask(value=names is None)
        mask[[self.rows[name] for name in names or () if name in self.rows]] = True
        mask &= self.exists
        for row in np.flatnonzero(mask):
            mask[row] = predicate(self.nodes[row])
        return mask

    def node_names_with_label(self, key: str, value: str) -> list[str]:
        """Return the names of the nodes that have a label."""
        if key not in self._names_by_label:
            names = self._names_by_label[key] = {}
            for node in self.nodes:
                names.setdefault(node.metadata.labels.get(key), []).append(node.metadata.name)
        return self._names_by_label[key].get(value, [])

    def topology_domain_ids(self, topology_key: str) -> NodeValues:
        """Return the id of each node's topology domain: equal label values have equal ids.

        Nodes without the label have the id 0.
        """
        domains = self._domains.get(topology_key)
        if domains is None:
            ids: dict[str, int] = {}
            domains = np.zeros(self.node_array_length, np.int64)
            for row in np.flatnonzero(self.exists):
                value = self.nodes[row].metadata.labels.get(topology_key)
                if value is not None:
                    domains[row] = ids.setdefault(value, len(ids) + 1)
            self._domains[topology_key] = domains
        return domains

    def sum_by_topology_domain(self, topology_key: str, counts: NodeValues) -> NodeValues:
        """Return for each node the sum of `counts` over its topology domain, 0 if it has none."""
        domains = self.topology_domain_ids(topology_key)
        sums = np.bincount(domains, counts)
        sums[0] = 0
        return sums[domains].astype(np.int64)

    def _store_node_and_update_image_sizes(self, row: int, node: Node) -> None:
        for name in _image_sizes_by_name(self.nodes[row]):
            del self.image_sizes[name][row]
            if not self.image_sizes[name]:
                del self.image_sizes[name]
        for name, size_bytes in _image_sizes_by_name(node).items():
            self.image_sizes.setdefault(name, {})[row] = size_bytes
        self.nodes[row] = node

    def _invalidate_node_label_caches(self) -> None:
        self.version += 1
        self._domains.clear()
        self._names_by_label.clear()

    def _compact_or_grow_node_arrays(self) -> None:
        """Make room for new nodes in the per-node arrays.

        Frees the slots of deleted nodes that have no pods left. If the arrays are still at least
        half full, doubles their size.
        """
        has_no_pods = self.requested[:, self.columns[POD_COUNT]] == 0
        for row in np.flatnonzero(~self.exists & has_no_pods):
            del self.rows[self.names[row]]
            self.names[row] = ""
        if len(self.rows) < self.node_array_length // 2:
            return
        extra = self.node_array_length
        self.node_array_length += extra
        self.names += [""] * extra
        self.nodes += [_NO_NODE] * extra
        self.exists = np.pad(self.exists, (0, extra))
        self.taint_set_index = np.pad(self.taint_set_index, (0, extra))
        self.allocatable, self.requested, self.non_zero_requested = (
            np.pad(table, ((0, extra), (0, 0)))
            for table in (self.allocatable, self.requested, self.non_zero_requested)
        )
        self._invalidate_node_label_caches()


def _image_sizes_by_name(node: Node) -> dict[str, int]:
    return {name: image.size_bytes for image in node.status.images for name in image.names}


def _taint_without_time_added(taint: Taint) -> Taint:
    """Return a taint without `timeAdded`, so that equal taints of two nodes compare equal."""
    return {
        "key": taint.get("key", ""),
        "value": taint.get("value", ""),
        "effect": taint.get("effect", ""),
    }


def _node_fields_affecting_scheduling(node: Node) -> tuple[object, ...]:
    """Return the fields of a node that affect scheduling."""
    return node.metadata.labels, node.spec, node.status.allocatable, node.status.images
