"""On which nodes a driver can make a volume: its class limits them, and storage can be short."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, NodeTable
    from decube.parts.orchestrator.scheduler.stored_volumes import StorageCapacity, Topology
    from decube.parts.orchestrator.scheduler.structs import Node


def allowed(nodes: NodeTable, topologies: Iterable[Topology]) -> Flags:
    """Return the nodes that are in one of the topologies, or all without any."""
    wanted = tuple(topologies)
    if not wanted:
        return np.ones(nodes.size, np.bool_)
    return np.array([any(_is_in(node, one) for one in wanted) for node in nodes.nodes])


def _is_in(node: Node, topology: Topology) -> bool:
    labels = node.metadata.labels
    return all(labels.get(one.key) in one.values for one in topology.match_label_expressions)


def with_storage(
    nodes: NodeTable, capacities: Iterable[StorageCapacity], name: str, needed: int
) -> Flags:
    """Return the nodes with enough free storage of a class. Capacities without nodes are none."""
    selectors = [
        one.node_topology.selector()
        for one in capacities
        if one.storage_class_name == name
        and one.node_topology is not None
        and parse_quantity(one.maximum_volume_size or one.capacity or "0").nano >= needed
    ]
    return np.array(
        [any(one.matches(node.metadata.labels) for one in selectors) for node in nodes.nodes]
    )
