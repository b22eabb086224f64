"""The PodTopologyLabels admission plugin: a pod gets the zone and region labels of its node.

Containers can then read them through the downward API. The node's labels replace the pod's own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.kinds import NODES
from decube.kube.metadata import labels_of
from decube.kube.nodes import LABEL_REGION, LABEL_ZONE

if TYPE_CHECKING:
    from decube.kube.api import Binding, Pod
    from decube.registry.cache.listers import ObjectLister


async def add_topology_labels_to_pod(pod: Pod, listers: ObjectLister | None) -> None:
    """Copy the node's zone and region labels to a pod that is created with `nodeName` set."""
    if node := pod["spec"].get("nodeName"):
        await _add_topology_labels(pod, node, listers)


async def add_topology_labels_to_binding(binding: Binding, listers: ObjectLister | None) -> None:
    """Copy the target node's zone and region labels to a Binding, which passes them to its pod."""
    target = binding.get("target") or {}
    if target.get("kind") == "Node":
        await _add_topology_labels(binding, target.get("name", ""), listers)


async def node_topology_labels(node: str, listers: ObjectLister | None) -> dict[str, str]:
    """Return a node's zone and region labels, none if the node does not exist."""
    labels = {} if listers is None else await listers.get_labels(NODES, "", node)
    return {key: labels[key] for key in (LABEL_REGION, LABEL_ZONE) if key in labels}


async def _add_topology_labels(obj: Pod | Binding, node: str, listers: ObjectLister | None) -> None:
    if labels := await node_topology_labels(node, listers):
        obj.setdefault("metadata", {})["labels"] = labels_of(obj) | labels
