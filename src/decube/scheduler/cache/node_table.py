"""All nodes as rows of arrays, so that a plugin evaluates a pod on all nodes at once.

    row  name    exists  allocatable          requested
                         cpu   memory  pods   cpu   memory  pods
    0    node-1  True    4000  8 GiB   110    2500  3 GiB   12
    1    node-2  True    4000  8 GiB   110    100   1 GiB   3
    2            False   0     0       0      0     0       0

A deleted node keeps its row while pods are still assigned to it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.resource_lists import POD_COUNT, parse_resources, resource_list_to_integers
from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
from decube.scheduler.structs import Node

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.scheduler.pod_info import PodInfo

_INITIAL_ROWS: Final = 64
_NO_NODE: Final = Node()
TaintKey = tuple[str, str, str]
"""The key, value and effect of a taint."""


class RequestTotals:
    """The sum of the pods' requests for one resource on each node."""

    def __init__(self, length: int) -> None:
        self.values = NodeValues(length)
        # In floats, a huge request that comes and goes would round the others away.
        self._exact: dict[int, int] = {}

    def add(self, row: int, amount: int) -> None:
        """Add a request to a node's total. A negative amount removes one."""
        self.values[row] = self._exact[row] = self._exact.get(row, 0) + amount


class ResourceColumn:
    """The allocatable and requested amounts of one resource, such as `cpu`, on each node."""

    def __init__(self, length: int) -> None:
        self.allocatable = NodeValues(length)
        self.requested = RequestTotals(length)


class NodeTable:
    """The scheduler's nodes and their resources, as arrays.

    `version` counts node changes, except those of images, which only affect one score.
    """

    def __init__(self) -> None:
        self.node_array_length = _INITIAL_ROWS
        """The length of the per-node arrays, including entries that no node uses."""
        self.rows: dict[str, int] = {}
        self.nodes = [_NO_NODE] * _INITIAL_ROWS
        self.names = [""] * _INITIAL_ROWS
        self._free_rows = list(reversed(range(_INITIAL_ROWS)))
        self.exists = NodeMask(_INITIAL_ROWS)
        self.cordoned = NodeMask(_INITIAL_ROWS)
        self._resources: dict[str, ResourceColumn] = {}
        self.non_zero_requested = RequestTotals(_INITIAL_ROWS), RequestTotals(_INITIAL_ROWS)
        """The sums of the pods' `non_zero_requests`: CPU and memory."""
        self.rows_by_taint: dict[TaintKey, set[int]] = {}
        self.image_sizes: dict[str, dict[int, int]] = {}
        """For each name of an image, its size by the rows of the nodes that have it."""
        self.version = self.version_with_images = 0
        self._domains: dict[str, NodeValues] = {}
        self._names_by_label: dict[str, dict[str | None, list[str]]] = {}

    @property
    def node_count(self) -> int:
        """The number of nodes."""
        return self.exists.count()

    def add_or_update_node(self, node: Node) -> None:
        """Add or update a node, ignoring updates that do not affect scheduling."""
        row = self.get_or_add_node_index(node.metadata.name)
        old = self.nodes[row]
        if self.exists[row] and _filtered_node_fields(old) == _filtered_node_fields(node):
            if old.status.images != node.status.images:
                self._store_and_index_node(row, node)
                self.version_with_images += 1
            return
        self._store_and_index_node(row, node)
        self.exists[row] = True
        allocatable = resource_list_to_integers(parse_resources(node.status.allocatable))
        for name in self._resources.keys() | allocatable:
            self._get_or_add_resource(name).allocatable[row] = allocatable.get(name, 0)
        self._invalidate_node_label_caches()

    def remove(self, name: str) -> None:
        """Mark a node as deleted."""
        row = self.rows.get(name)
        if row is not None and self.exists[row]:
            self.exists[row] = False
            self._store_and_index_node(row, _NO_NODE)
            self._invalidate_node_label_caches()

    def add_or_subtract_pod_requests(self, pod: PodInfo, row: int, delta: int) -> None:
        """Add a pod's requests to those of its node (`delta` 1), or subtract them (-1)."""
        for name, amount in pod.requests.items():
            self._get_or_add_resource(name).requested.add(row, delta * amount)
        for totals, amount in zip(self.non_zero_requested, pod.non_zero_requests, strict=True):
            totals.add(row, delta * amount)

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

    def resource(self, name: str) -> ResourceColumn:
        """Return the amounts of a resource. They are 0 for one that no node has."""
        return self._resources.get(name) or ResourceColumn(self.node_array_length)

    def new_node_mask(self, *, value: bool) -> NodeMask:
        """Return a boolean array with one element per node, all set to `value`."""
        return NodeMask(self.node_array_length, value=value)

    def new_node_values(self, value: float = 0) -> NodeValues:
        """Return an array with one number per node, all set to `value`."""
        return NodeValues(self.node_array_length, value=value)

    def mask_of_matching_nodes(
        self, predicate: Callable[[Node], bool], names: list[str] | None = None
    ) -> NodeMask:
        """Return a boolean array that selects the existing nodes that satisfy a predicate.

        With `names`, only these nodes are tested, like upstream's `PreFilterResult.NodeNames`.
        """
        mask = self.new_node_mask(value=False)
        for row in self.rows.values() if names is None else map(self.rows.get, names):
            if row is not None and self.exists[row] and predicate(self.nodes[row]):
                mask[row] = True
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
            domains = self.new_node_values()
            for row in self.exists.rows():
                value = self.nodes[row].metadata.labels.get(topology_key)
                if value is not None:
                    domains[row] = ids.setdefault(value, len(ids) + 1)
            self._domains[topology_key] = domains
        return domains

    def sum_by_topology_domain(self, topology_key: str, counts: NodeValues) -> NodeValues:
        """Return for each node the sum of `counts` over its topology domain, 0 if it has none."""
        return counts.sum_by_group(self.topology_domain_ids(topology_key))

    def _get_or_add_resource(self, name: str) -> ResourceColumn:
        if name not in self._resources:
            self._resources[name] = ResourceColumn(self.node_array_length)
        return self._resources[name]

    def _store_and_index_node(self, row: int, node: Node) -> None:
        for name in _image_sizes_by_name(self.nodes[row]):
            del self.image_sizes[name][row]
            if not self.image_sizes[name]:
                del self.image_sizes[name]
        for name, size_bytes in _image_sizes_by_name(node).items():
            self.image_sizes.setdefault(name, {})[row] = size_bytes
        for taint in _taint_keys(self.nodes[row]):
            self.rows_by_taint[taint].remove(row)
            if not self.rows_by_taint[taint]:
                del self.rows_by_taint[taint]
        for taint in _taint_keys(node):
            self.rows_by_taint.setdefault(taint, set()).add(row)
        self.cordoned[row] = node.spec.unschedulable
        self.nodes[row] = node

    def _invalidate_node_label_caches(self) -> None:
        self.version += 1
        self.version_with_images += 1
        self._domains.clear()
        self._names_by_label.clear()

    def _compact_or_grow_node_arrays(self) -> None:
        """Make room for new nodes in the per-node arrays.

        Frees the slots of deleted nodes that have no pods left. If the arrays are still at least
        half full, doubles their size.
        """
        has_no_pods = self.resource(POD_COUNT).requested.values < 1
        for row in (~self.exists & has_no_pods).rows():
            del self.rows[self.names[row]]
            self.names[row] = ""
        if len(self.rows) < self.node_array_length // 2:
            return
        extra = self.node_array_length
        self.node_array_length += extra
        self.names += [""] * extra
        self.nodes += [_NO_NODE] * extra
        for mask in (self.exists, self.cordoned):
            mask.resize(self.node_array_length)
        for totals in self.non_zero_requested:
            totals.values.resize(self.node_array_length)
        for resource in self._resources.values():
            resource.allocatable.resize(self.node_array_length)
            resource.requested.values.resize(self.node_array_length)
        self._invalidate_node_label_caches()


def _image_sizes_by_name(node: Node) -> dict[str, int]:
    return {name: image.size_bytes for image in node.status.images for name in image.names}


def _taint_keys(node: Node) -> set[TaintKey]:
    return {
        (taint.get("key", ""), taint.get("value", ""), taint.get("effect", ""))
        for taint in node.spec.taints
    }


def _filtered_node_fields(node: Node) -> tuple[object, ...]:
    """Return the fields of a node that can make it feasible or infeasible."""
    return node.metadata.labels, node.spec, node.status.allocatable
