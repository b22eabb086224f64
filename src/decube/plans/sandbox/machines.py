"""Builds the Nodes and ResourceSlices of machines that a plan adds."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from decube.agent.simulation.nodes import NODES_MAX, SimulatedNodeTemplate, new_node
from decube.kube import kinds
from decube.kube.errors import bad_request, not_found
from decube.kube.local_volumes import ORPHANS
from decube.kube.metadata import annotations_of, labels_of, name_of
from decube.kube.nodes import LABEL_HOSTNAME
from decube.kube.quantities import parse_quantity
from decube.kube.schema.json_values import deep_copy
from decube.kube.taints import taints_of
from decube.plans.types import MACHINES_ADDED_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import datetime

    from decube.kube.api import Node, Taint
    from decube.kube.metadata import Object
    from decube.plans.types import AddMachines


def new_nodes(change: AddMachines, existing: Sequence[Node], now: datetime) -> list[Node]:
    """Return healthy nodes named `new-1`, `new-2` and so on. Raises `StatusError`."""
    if not 0 < change.count <= MACHINES_ADDED_MAX:
        raise bad_request(f"a plan adds 1 to {MACHINES_ADDED_MAX} machines, not {change.count}")
    by_name = {name_of(node): node for node in existing}
    model = model_node(change, existing)
    sizes = {name: size for name, size in (("cpu", change.cpu), ("memory", change.memory)) if size}
    numbers = (number for number in itertools.count(1) if f"new-{number}" not in by_name)
    nodes = []
    for number in itertools.islice(numbers, change.count):
        node = new_node(SimulatedNodeTemplate(), f"new-{number}", NODES_MAX - number, now)
        node["spec"] = {}
        if model is not None:
            _copy_configuration(model, node)
        node["metadata"]["labels"] |= change.labels
        node["status"]["allocatable"] |= sizes
        node["status"]["capacity"] |= sizes
        nodes.append(node)
    return nodes


def model_node(change: AddMachines, existing: Sequence[Node]) -> Node | None:
    """Return the node that the new ones are like. Raises `StatusError`."""
    if not change.like:
        return max(existing, key=_rank, default=None)
    for node in existing:
        if name_of(node) == change.like:
            return node
    raise not_found(kinds.NODES, change.like)


def copy_resource_slices(
    slices: Iterable[Object], model: str, nodes: Sequence[Node]
) -> list[Object]:
    """Return what the DRA drivers of a model would publish on new nodes, in pools of their own."""
    copies = []
    for item in slices:
        for node in map(name_of, nodes) if item["spec"].get("nodeName") == model else ():
            spec = deep_copy(item["spec"])
            spec["nodeName"], spec["pool"]["name"] = node, f"{node}/{spec['pool']['name']}"
            copies.append({"metadata": {"name": f"{node}-{name_of(item)}"}, "spec": spec})
    return copies


def _lasting_taints(node: Node) -> list[Taint]:
    return [
        taint for taint in taints_of(node) if not taint["key"].startswith("node.kubernetes.io/")
    ]


def _rank(node: Node) -> tuple[bool, int]:
    memory = node.get("status", {}).get("allocatable", {}).get("memory", "0")
    return not _lasting_taints(node), parse_quantity(memory).value


def _copy_configuration(model: Node, node: Node) -> None:
    metadata, status = node["metadata"], model.get("status", {})
    metadata["labels"] = {**labels_of(model), LABEL_HOSTNAME: name_of(node)}
    metadata["annotations"] = {
        key: value for key, value in annotations_of(model).items() if key != ORPHANS
    }
    node["spec"]["taints"] = _lasting_taints(model)
    node["status"]["allocatable"] = {**status.get("allocatable", {})}
    node["status"]["capacity"] = {**status.get("capacity", {})}
