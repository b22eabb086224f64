"""Writes what others need to know about CSI on this node: its CSINode, and parts of its Node.

External programs find there what a driver calls this node. The topology of a driver becomes labels
of the node, and the mounted volumes are listed in its status, so that none is detached too early.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import NotFound
from decube.parts.orchestrator.model.kinds import CSI_NODES, NODES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.parts.orchestrator.model.metadata import Object
    from decube.pb.csi.csi_pb2 import NodeGetInfoResponse

_COUNT_MAX: Final = 2**31 - 1


class NodeObjects:
    """The objects of one node. What has not changed is not written again."""

    def __init__(self, api: KubernetesClient, name: str) -> None:
        self._api = api
        self._name = name
        self._drivers: list[Object] | None = None
        self._in_use: list[str] | None = None

    async def write_drivers(self, nodes: Mapping[str, NodeGetInfoResponse]) -> None:
        """Write the registered drivers. Raises `DecubeError`."""
        drivers = [_driver(name, about) for name, about in sorted(nodes.items())]
        if drivers == self._drivers:
            return
        node = await self._api.call("GET", NODES.path(name=self._name))
        labels = {
            name: value
            for about in nodes.values()
            for name, value in about.accessible_topology.segments.items()
        }
        if not labels.items() <= node["metadata"].get("labels", {}).items():
            change = {"metadata": {"labels": labels}}
            await self._api.patch(NODES, "", self._name, change)
        await self._write_csi_node(node, drivers)
        self._drivers = drivers

    async def _write_csi_node(self, node: Object, drivers: list[Object]) -> None:
        path = CSI_NODES.path(name=self._name)
        try:
            found = await self._api.call("GET", path)
        except NotFound:
            found = None
        owner = {"apiVersion": "v1", "kind": "Node", "name": self._name}
        owner["uid"] = node["metadata"]["uid"]
        if found is not None and found["metadata"].get("ownerReferences") != [owner]:
            await self._api.call("DELETE", path)  # that of a former node with this name
            found = None
        if found is None:
            metadata = {"name": self._name, "ownerReferences": [owner]}
            item = {"metadata": metadata, "spec": {"drivers": drivers}}
            await self._api.call("POST", CSI_NODES.path(), item)
        elif (found["spec"].get("drivers") or []) != drivers:
            await self._api.call("PUT", path, {**found, "spec": {"drivers": drivers}})

    async def write_in_use(self, volumes: list[str]) -> None:
        """Write which attached volumes are mounted. Raises `DecubeError`."""
        if volumes != self._in_use:
            change = {"status": {"volumesInUse": volumes or None}}
            await self._api.patch(NODES, "", self._name, change, "status")
            self._in_use = volumes


def _driver(name: str, about: NodeGetInfoResponse) -> Object:
    found: dict[str, Any] = {
        "name": name,
        "nodeID": about.node_id,
        "topologyKeys": sorted(about.accessible_topology.segments),
    }
    if about.max_volumes_per_node > 0:
        found["allocatable"] = {"count": min(about.max_volumes_per_node, _COUNT_MAX)}
    return found
