"""Says whether a Node is confirmed lost, and reads the reports of the witnesses.

A lost Node has the condition `Ready` with the status Unknown and the reason `NodeLost`, until its
agent reports again. That is no proof that its pods have stopped: it may only be cut off.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.kube.conditions import find_condition
from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from decube.kube.api import Lease, Node

LOST_REASON: Final = "NodeLost"
SILENT_PEERS_ANNOTATION: Final = "decube.io/silent-peers"
"""On a node's Lease: the nodes that no longer respond to it, with commas between them."""
WATCHED_PEERS_MAX: Final = 8
"""A node watches no more peers, so no more of its report count."""
WITNESSES_MIN: Final = 2
_SMALL_CLUSTER_NODES_MAX: Final = 4
_SUSPECTS_MAX: Final = 10


def is_lost(node: Node) -> bool:
    """Return whether neither a node's agent nor its kernel responds, as its peers confirm."""
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready")
    return (ready.get("status"), ready.get("reason")) == ("Unknown", LOST_REASON)


def lost_since(node: Node) -> datetime | None:
    """Return when the leader marked a node as lost, by the leader's clock; None if it is not."""
    ready = find_condition(node.get("status", {}).get("conditions"), "Ready")
    since = ready.get("lastTransitionTime")
    return datetime.fromisoformat(since) if since and is_lost(node) else None


def suspects_max(node_count: int) -> int:
    """Return how many nodes can be lost together. With more, the network is the likelier cause."""
    if node_count <= _SMALL_CLUSTER_NODES_MAX:
        return 1
    return min(max(2, node_count // 10), _SUSPECTS_MAX)


def silent_peers_of(lease: Lease) -> frozenset[str]:
    """Return the nodes that the holder of a Lease reports as silent."""
    names = annotations_of(lease).get(SILENT_PEERS_ANNOTATION, "").split(",", WATCHED_PEERS_MAX)
    return frozenset(filter(None, names[:WATCHED_PEERS_MAX]))
