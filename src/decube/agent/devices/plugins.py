"""Registers device plugins, and follows the devices that they list.

A plugin offers one extended resource. It is connected for as long as its `ListAndWatch` runs, and
of several for one resource the newest counts. Without one, the resource has no allocatable devices.
After five minutes it has no capacity either, and once no pod requests it, it is forgotten.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.devices.types import DeviceCounts
from decube.cri.rpc import SocketClient, is_unreachable
from decube.kit.errors import DecubeError, Invalid, Unavailable
from decube.kit.grpc.unary_server import serve_unary_calls
from decube.kube.resource_lists import is_native_resource
from decube.kube.validation.formats import qualified_name_error
from decube.pb.devices import plugin_pb2 as pb

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Collection
    from pathlib import Path

    from decube.agent.devices.checkpoint import DeviceCheckpoints
    from decube.kit.clock import Clock

HEALTHY: Final = "Healthy"
CAPACITY_KEPT_S: Final = 300.0
"""How long a resource keeps its capacity without a plugin, as with the kubelet."""
_VERSION: Final = "v1beta1"
_CONNECT_S_MAX: Final = 10.0
_CONNECT_RETRY_S: Final = 0.2
_log = structlog.get_logger("decube.agent")


class DevicePlugin:
    """A connection to a device plugin. `devices` is None until it has listed them."""

    def __init__(self, endpoint: Path) -> None:
        self.endpoint = endpoint
        self.client = SocketClient(endpoint)
        self.options = pb.DevicePluginOptions()
        self.devices: dict[str, pb.Device] | None = None
        self.watch: asyncio.Task[None] | None = None

    def healthy_ids(self) -> set[str]:
        """Return the devices that can be allocated."""
        return {name for name, device in (self.devices or {}).items() if device.health == HEALTHY}


class DevicePluginRegistry:
    """The device plugins of this node, by the names of their resources."""

    def __init__(
        self, checkpoints: DeviceCheckpoints, clock: Clock, on_change: Callable[[], None]
    ) -> None:
        self._checkpoints = checkpoints
        self._capacities = checkpoints.known.capacities
        self._clock = clock
        self._on_change = on_change
        self._plugins: dict[str, list[DevicePlugin]] = {}
        self._gone_since_s = dict.fromkeys(self._capacities, clock.monotonic_s())

    def resources(self) -> Collection[str]:
        """Return the resources whose devices the agent must allocate."""
        return self._capacities.keys()

    def find(self, resource: str) -> DevicePlugin | None:
        """Return the plugin of a resource, if one is connected."""
        plugins = reversed(self._plugins.get(resource, ()))
        return next((plugin for plugin in plugins if plugin.devices is not None), None)

    def get(self, resource: str) -> DevicePlugin:
        """Return the plugin of a resource. Raises `Unavailable`."""
        if plugin := self.find(resource):
            return plugin
        raise Unavailable(f"the device plugin of {resource} is not registered on this node")

    def counts(self) -> dict[str, DeviceCounts]:
        """Return the numbers of devices by resource."""
        counts = {}
        for resource, capacity in self._capacities.items():
            plugin = self.find(resource)
            healthy = len(plugin.healthy_ids()) if plugin else 0
            counts[resource] = DeviceCounts(capacity, healthy, healthy if plugin else capacity)
        return counts

    def seconds_without_plugin(self) -> dict[str, float]:
        """Return for how long resources have had no plugin."""
        now_s = self._clock.monotonic_s()
        return {resource: now_s - since_s for resource, since_s in self._gone_since_s.items()}

    def expire_capacities(self) -> list[str]:
        """Zero the capacity of resources whose plugin is gone for good, and return them."""
        absences = self.seconds_without_plugin()
        expired = [resource for resource in absences if absences[resource] >= CAPACITY_KEPT_S]
        self._capacities.update(dict.fromkeys(expired, 0))
        return expired

    def forget(self, resource: str) -> None:
        """Leave a resource to others, unless its plugin has come back."""
        if self._gone_since_s.pop(resource, None) is not None:
            del self._capacities[resource]

    async def serve_registration(self, listener: socket.socket, directory: Path) -> None:
        """Serve `Register` for the plugins that have their sockets in a directory."""

        async def register(encoded: bytes) -> pb.Empty:
            request = pb.RegisterRequest.FromString(encoded)
            endpoint = PurePosixPath(request.endpoint.lstrip("/"))
            try:
                if not endpoint.parts or ".." in endpoint.parts:
                    raise Invalid(f"the endpoint must be a socket in {directory}")
                name, versions = request.resource_name, [request.version]
                # Some plugins register a moment before they listen.
                await self.register(name, directory / endpoint, versions, _CONNECT_S_MAX)
            except DecubeError as error:
                name = request.resource_name
                _log.warning("a device plugin cannot register", resource=name, error=error.message)
                raise
            return pb.Empty()

        try:
            await serve_unary_calls(listener, {f"/{_VERSION}.Registration/Register": register})
        finally:
            self.close(directory)  # A kubelet that takes the socket gives out the same devices.

    async def register(
        self, resource: str, endpoint: Path, versions: Collection[str], retry_s: float = 0.0
    ) -> Callable[[], None]:
        """Connect to a plugin, and return what disconnects it. Raises `DecubeError`.

        It waits `retry_s` for the plugin to listen. The loop over `plugins_registry` must not
        wait, since CSI drivers share it, and it retries by itself.
        """
        if _VERSION not in versions:
            raise Invalid(f"the agent supports only version {_VERSION} of device plugins")
        # One invalid name would make the API server reject every status of the Node.
        is_reserved = is_native_resource(resource) or resource.startswith("requests.")
        if is_reserved or qualified_name_error(f"requests.{resource}"):
            raise Invalid(f"{resource!r} is no name of an extended resource, such as a.example/gpu")
        plugin = DevicePlugin(endpoint)
        try:
            plugin.options = await self._read_options(plugin.client, retry_s)
        except BaseException:
            plugin.client.close()
            raise
        for old in list(self._plugins.get(resource, ())):
            if old.endpoint == endpoint:
                self._disconnect(resource, old)
        self._plugins.setdefault(resource, []).append(plugin)
        plugin.watch = asyncio.create_task(self._watch(resource, plugin), name="agent-devices")
        _log.info("a device plugin is registered", resource=resource)
        return lambda: self._disconnect(resource, plugin)

    def close(self, directory: Path | None = None) -> None:
        """Disconnect all plugins, or those that have their sockets in a directory."""
        for resource, plugins in list(self._plugins.items()):
            for plugin in list(plugins):
                if directory is None or plugin.endpoint.is_relative_to(directory):
                    self._disconnect(resource, plugin)

    async def _read_options(self, client: SocketClient, retry_s: float) -> pb.DevicePluginOptions:
        deadline_s = self._clock.monotonic_s() + retry_s
        while True:
            try:
                return await client.call(pb.Empty(), pb.DevicePluginOptions, _CONNECT_S_MAX)
            except DecubeError as error:
                if not is_unreachable(error) or self._clock.monotonic_s() >= deadline_s:
                    raise
            await self._clock.sleep(_CONNECT_RETRY_S)

    async def _watch(self, resource: str, plugin: DevicePlugin) -> None:
        reason = "it has ended the list of its devices"
        try:
            async with aclosing(plugin.client.stream(pb.Empty(), pb.ListAndWatchResponse)) as lists:
                async for response in lists:
                    plugin.devices = {device.id: device for device in response.devices}
                    self._update(resource)
        except DecubeError as error:
            reason = error.message
        _log.warning("a device plugin has disconnected", resource=resource, reason=reason)
        plugin.watch = None
        self._disconnect(resource, plugin)

    def _disconnect(self, resource: str, plugin: DevicePlugin) -> None:
        if plugin not in self._plugins.get(resource, ()):
            return
        self._plugins[resource].remove(plugin)
        if plugin.watch is not None:
            plugin.watch.cancel()
        plugin.client.close()
        self._update(resource)

    def _update(self, resource: str) -> None:
        if plugin := self.find(resource):
            self._gone_since_s.pop(resource, None)
            self._capacities[resource] = len(plugin.devices or ())
            # Before the Node has it: after a reboot, its pods must wait for the plugin.
            self._checkpoints.write_known_plugins()
        elif resource in self._capacities:
            self._gone_since_s.setdefault(resource, self._clock.monotonic_s())
        self._on_change()
