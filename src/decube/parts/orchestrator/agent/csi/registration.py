"""Finds the CSI drivers of this node.

A driver, or its sidecar node-driver-registrar, has a socket in kubelet's directory for that. The
agent asks it for the name and socket of the driver, and confirms the registration.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from decube.client.kubernetes.resource import Resource
from decube.containers.rpc import connect, response_of
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable
from decube.parts.orchestrator.agent.csi.client import Driver
from decube.parts.orchestrator.model.kinds import CSI_NODES, NODES
from decube.pb.csi import registration_pb2 as pb
from decube.pb.csi.registration_pb2_grpc import RegistrationStub

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.pb.csi.csi_pb2 import NodeGetInfoResponse

_LOOK_S: Final = 1.0
_ANSWER_S_MAX: Final = 10.0
"""One silent program must not keep the others waiting."""


_COUNT_MAX: Final = 2**31 - 1
_log = structlog.get_logger("decube.agent")


class _Socket(NamedTuple):
    """A socket of one process: its successor has another one at the same path."""

    path: Path
    inode: int
    created_ns: int


class _Registered(NamedTuple):
    name: str
    driver: Driver
    about: NodeGetInfoResponse


class Drivers:
    """The drivers that are registered now."""

    def __init__(self, directory: Path, objects: NodeObjects, clock: Clock) -> None:
        self._directory = directory
        self._objects = objects
        self._clock = clock
        self._found: dict[_Socket, _Registered | None] = {}
        self._faults: dict[_Socket, str] = {}

    def get(self, name: str) -> Driver:
        """Return a driver. Raises `Unavailable`."""
        for one in self._found.values():
            if one is not None and one.name == name:
                return one.driver
        raise Unavailable(f"the CSI driver {name} is not registered on this node")

    async def run(self) -> None:
        """Follow the directory until cancelled."""
        is_told = True
        try:
            while True:
                await self._look()
                nodes = {one.name: one.about for one in self._found.values() if one is not None}
                try:
                    await self._objects.write_drivers(nodes)
                    is_told = True
                except DecubeError as error:
                    if is_told:
                        _log.warning("the server does not know the drivers", error=error.message)
                    is_told = False
                await self._clock.sleep(_LOOK_S)
        finally:
            for one in self._found.values():
                if one is not None:
                    await one.driver.close()

    async def _look(self) -> None:
        """Register new sockets, and forget those that are gone."""
        present = set(_sockets(self._directory))
        for socket in self._found.keys() - present:
            gone = self._found.pop(socket)
            if gone is not None:
                _log.info("a driver has gone", driver=gone.name)
                await gone.driver.close()
        for socket in sorted(present - self._found.keys()):
            try:
                self._found[socket] = await _register(socket.path)
            except DecubeError as error:
                if self._faults.get(socket) != error.message:
                    path = str(socket.path)
                    _log.warning("a driver cannot register", socket=path, error=error.message)
                self._faults[socket] = error.message
        self._faults = {one: text for one, text in self._faults.items() if one in present}


def _sockets(directory: Path) -> list[_Socket]:
    found = []
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            if path.is_socket() and not path.name.startswith("."):
                status = path.stat()
                found.append(_Socket(path, status.st_ino, status.st_mtime_ns))
    return found


async def _register(socket: Path) -> _Registered | None:
    """Return the driver of a socket, None if it is of another kind. Raises `DecubeError`."""
    channel = connect(socket)
    registration = RegistrationStub(channel)

    async def confirm(error: str = "") -> None:
        status = pb.RegistrationStatus(plugin_registered=not error, error=error)
        await response_of(registration.NotifyRegistrationStatus(status, timeout=_ANSWER_S_MAX))

    try:
        plugin = await response_of(registration.GetInfo(pb.InfoRequest(), timeout=_ANSWER_S_MAX))
        if plugin.type != "CSIPlugin":
            return None
        if not any(one.lstrip("v").startswith("1.") for one in plugin.supported_versions):
            text = f"{plugin.name} does not support version 1 of CSI"
            await confirm(text)
            raise Invalid(text, field="version")
        driver = Driver(socket.parent / (plugin.endpoint or socket))
        try:
            about = await driver.about_node(_ANSWER_S_MAX)
            await confirm()
        except DecubeError as error:
            await driver.close()
            await confirm(error.message)
            raise
        _log.info("a driver is registered", driver=plugin.name, node=about.node_id)
        return _Registered(plugin.name, driver, about)
    finally:
        await channel.close()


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
