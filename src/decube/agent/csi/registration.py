"""Registers the CSI drivers of this node, and publishes them in its CSINode and Node.

A driver, or its node-driver-registrar sidecar, puts a socket into `plugins_registry`. Like the
kubelet's plugin manager, the agent asks it for the driver's name and endpoint, and confirms.
DRA drivers and some device plugins use the same directory, and are passed on.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.agent.csi.client import CsiDriverClient
from decube.cri.rpc import SocketClient
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable
from decube.kube.kinds import CSI_NODES, NODES
from decube.kube.metadata import annotations_of, labels_of
from decube.kube.nodes import node_owner_reference
from decube.pb.csi import registration_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping
    from pathlib import Path

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import CSINodeDriver, CSINodeSpec, Node
    from decube.pb.csi.csi_pb2 import NodeGetInfoResponse

    Unregister = Callable[[], None]
    RegisterDevicePlugin = Callable[[pb.PluginInfo, Path], Awaitable[Unregister]]

_POLL_INTERVAL_S: Final = 1.0
_CALL_TIMEOUT_S: Final = 10.0
"""Short, so that one unresponsive driver does not block the others."""


_NODE_IDS_ANNOTATION: Final = "csi.volume.kubernetes.io/nodeid"
_DEVICE_PLUGIN_TYPES: Final = ("DRAPlugin", "DevicePlugin")
_INT32_MAX: Final = 2**31 - 1
_log = structlog.get_logger("decube.agent")


class _RegistrationSocket(NamedTuple):
    """A CSI driver's plugin registration socket. A restarted driver creates it anew."""

    path: Path
    inode: int
    created_ns: int


class _RegisteredDriver(NamedTuple):
    """A registered CSI driver's name, gRPC client and `NodeGetInfo` response."""

    name: str
    driver: CsiDriverClient
    node_info: NodeGetInfoResponse


class CsiDriverRegistry:
    """The CSI drivers that are currently registered."""

    def __init__(
        self,
        directory: Path,
        node_writer: CsiNodeWriter,
        register_device_plugin: RegisterDevicePlugin,
        clock: Clock,
    ) -> None:
        self._register_device_plugin = register_device_plugin
        self._device_plugins: dict[_RegistrationSocket, Unregister] = {}
        self._directory = directory
        self._node_writer = node_writer
        self._clock = clock
        self._plugins: dict[_RegistrationSocket, _RegisteredDriver | None] = {}
        self._errors: dict[_RegistrationSocket, str] = {}

    def get_client_or_raise(self, name: str) -> CsiDriverClient:
        """Return the client of a registered driver. Raises `Unavailable`."""
        for plugin in self._plugins.values():
            if plugin is not None and plugin.name == name:
                return plugin.driver
        raise Unavailable(f"the CSI driver {name} is not registered on this node")

    async def run(self) -> None:
        """Poll the registration directory and update the CSINode until cancelled."""
        was_written = True
        try:
            while True:
                await self._sync_registered_drivers()
                node_infos = {
                    plugin.name: plugin.node_info
                    for plugin in self._plugins.values()
                    if plugin is not None
                }
                try:
                    await self._node_writer.publish_registered_drivers(node_infos)
                    was_written = True
                except DecubeError as error:
                    if was_written:
                        _log.warning("cannot update the CSINode", error=error.message)
                    was_written = False
                await self._clock.sleep(_POLL_INTERVAL_S)
        finally:
            for plugin in self._plugins.values():
                if plugin is not None:
                    await plugin.driver.close()
            for socket in list(self._device_plugins):
                del self._plugins[socket]
                self._device_plugins.pop(socket)()

    async def _sync_registered_drivers(self) -> None:
        """Register the drivers of new sockets, and unregister those whose socket is gone."""
        present = set(_list_registration_sockets(self._directory))
        for socket in self._plugins.keys() - present:
            gone = self._plugins.pop(socket)
            if unregister := self._device_plugins.pop(socket, None):
                unregister()
            if gone is not None:
                _log.info("a driver is unregistered", driver=gone.name)
                await gone.driver.close()
        for socket in sorted(present - self._plugins.keys()):
            try:
                self._plugins[socket] = await self._register(socket)
            except DecubeError as error:
                if self._errors.get(socket) != error.message:
                    path = str(socket.path)
                    _log.warning("a driver cannot register", socket=path, error=error.message)
                self._errors[socket] = error.message
        self._errors = {
            socket: message for socket, message in self._errors.items() if socket in present
        }

    async def _register(self, socket: _RegistrationSocket) -> _RegisteredDriver | None:
        """Register what is behind a socket; None if that is no CSI driver. Raises `DecubeError`."""
        registration = SocketClient(socket.path)
        try:
            plugin = await registration.call(pb.InfoRequest(), pb.PluginInfo, _CALL_TIMEOUT_S)
            endpoint = socket.path.parent / (plugin.endpoint or socket.path)
            try:
                if plugin.type == "CSIPlugin":
                    return await _register_driver(registration, plugin, endpoint)
                if plugin.type in _DEVICE_PLUGIN_TYPES:
                    unregister = await self._register_device_plugin(plugin, endpoint)
                    with ExitStack() as undo:
                        undo.callback(unregister)
                        await _notify_registration_status(registration)
                        undo.pop_all()
                    self._device_plugins[socket] = unregister
            except DecubeError as error:
                await _notify_registration_status(registration, error.message)
                raise
        finally:
            registration.close()
        return None


def _list_registration_sockets(directory: Path) -> list[_RegistrationSocket]:
    sockets = []
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            if path.is_socket() and not path.name.startswith("."):
                status = path.stat()
                sockets.append(_RegistrationSocket(path, status.st_ino, status.st_mtime_ns))
    return sockets


async def _register_driver(
    registration: SocketClient, plugin: pb.PluginInfo, endpoint: Path
) -> _RegisteredDriver:
    """Register a CSI driver. Raises `DecubeError`."""
    if not any(version.lstrip("v").startswith("1.") for version in plugin.supported_versions):
        raise Invalid(f"{plugin.name} does not support version 1 of CSI", field="version")
    driver = CsiDriverClient(endpoint)
    try:
        node_info = await driver.node_get_info(_CALL_TIMEOUT_S)
        await _notify_registration_status(registration)
    except BaseException:
        await driver.close()
        raise
    _log.info("a driver is registered", driver=plugin.name, node=node_info.node_id)
    return _RegisteredDriver(plugin.name, driver, node_info)


async def _notify_registration_status(registration: SocketClient, error: str = "") -> None:
    status = pb.RegistrationStatus(plugin_registered=not error, error=error)
    await registration.call(status, pb.RegistrationStatusResponse, _CALL_TIMEOUT_S)


class CsiNodeWriter:
    """Writes this node's CSINode, topology labels and `volumesInUse`, when they change."""

    def __init__(self, api: KubernetesClient, name: str) -> None:
        self._api = api
        self._name = name
        self._drivers: list[CSINodeDriver] | None = None
        self._in_use: list[str] | None = None
        self._in_use_lock = asyncio.Lock()

    def invalidate_last_written_state(self) -> None:
        """Force the next write of the CSINode and `volumesInUse`, as after a Node is recreated."""
        self._drivers = self._in_use = None

    async def publish_registered_drivers(
        self, node_infos: Mapping[str, NodeGetInfoResponse]
    ) -> None:
        """Write the registered drivers to the CSINode and the Node. Raises `DecubeError`."""
        drivers = [
            _build_csi_node_driver_entry(name, node_info)
            for name, node_info in sorted(node_infos.items())
        ]
        if drivers == self._drivers:
            return
        node = await self._api.get(NODES, "", self._name)
        labels = {
            name: value
            for node_info in node_infos.values()
            for name, value in node_info.accessible_topology.segments.items()
        }
        ids = {driver["name"]: driver["nodeID"] for driver in drivers}
        annotation = msgspec.json.encode(ids).decode() if ids else None
        has_ids = annotations_of(node).get(_NODE_IDS_ANNOTATION) == annotation
        if not (has_ids and labels.items() <= labels_of(node).items()):
            annotations = {_NODE_IDS_ANNOTATION: annotation}
            patch = {"metadata": {"labels": labels, "annotations": annotations}}
            await self._api.patch(NODES, "", self._name, patch)
        await self._write_csi_node(node, drivers)
        self._drivers = drivers

    async def _write_csi_node(self, node: Node, drivers: list[CSINodeDriver]) -> None:
        name = self._name
        try:
            csi_node = await self._api.get(CSI_NODES, "", name)
        except NotFound:
            csi_node = None
        owner = node_owner_reference(node)
        if csi_node is not None and csi_node["metadata"].get("ownerReferences") != [owner]:
            await self._api.delete(CSI_NODES, "", name)  # It belongs to a previous Node.
            csi_node = None
        spec: CSINodeSpec = {"drivers": drivers}
        if csi_node is None:
            metadata = {"name": name, "ownerReferences": [owner]}
            await self._api.create(CSI_NODES, "", {"metadata": metadata, "spec": spec})
        elif (csi_node["spec"].get("drivers") or []) != drivers:
            await self._api.update(CSI_NODES, "", name, {**csi_node, "spec": spec})

    async def write_volumes_in_use(self, volumes: list[str]) -> None:
        """Write `status.volumesInUse`, which keeps volumes attached. Raises `DecubeError`."""
        async with self._in_use_lock:  # An older list must not overtake a newer one.
            if volumes != self._in_use:
                self._in_use = None  # A failed or cancelled request may still take effect.
                patch = {"status": {"volumesInUse": volumes or None}}
                await self._api.patch(NODES, "", self._name, patch, "status")
                self._in_use = volumes


def _build_csi_node_driver_entry(name: str, node_info: NodeGetInfoResponse) -> CSINodeDriver:
    driver: CSINodeDriver = {
        "name": name,
        "nodeID": node_info.node_id,
        "topologyKeys": sorted(node_info.accessible_topology.segments),
    }
    if node_info.max_volumes_per_node > 0:
        driver["allocatable"] = {"count": min(node_info.max_volumes_per_node, _INT32_MAX)}
    return driver
