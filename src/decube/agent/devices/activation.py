"""The agent's entry to devices, which loads their code only when a node has some.

Until then there are just two listening sockets. The code is loaded by the first connection to one
of them, by a plugin in the registration directory, by a pod with a claim, or by a checkpoint.

A kubelet on the same machine has priority for both sockets. Its checkpoint keeps the directory of
plugins for it while it is down, because its pods still have their devices then.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.devices.types import NODE_FILE, POD_FILE, ContainerDevices
from decube.agent.node_state.problems import DEVICES_DEGRADED, NodeProblemType
from decube.kit.errors import system_reason
from decube.kit.net.unix_sockets import bind_private_socket, short_socket_path
from decube.kit.tasks import run_all, wait_until_readable
from decube.kube.metadata import uid_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.agent.devices.manager import DeviceManager
    from decube.agent.devices.types import DeviceCounts
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Container, Pod, PodStatus
    from decube.pb.csi.registration_pb2 import PluginInfo

_SOCKET: Final = "kubelet.sock"
_PLUGINS: Final = "device-plugins"
_LISTEN_RETRY_S: Final = 10.0
_KUBELET_CHECKPOINT: Final = "kubelet_internal_checkpoint"
_LEFT_TO_KUBELET: Final = NodeProblemType(DEVICES_DEGRADED, "KubeletHasDevices")
_log = structlog.get_logger("decube.agent")


class _SocketLost(Exception):
    """Another process has removed or replaced the file of a listening socket."""


class _KubeletHasDevices(OSError):
    """A kubelet does not listen at the moment, but has had device plugins."""


class NodeDevices:
    """The devices of this node. The `PodManager` sets `list_pods` and `wake_pod`."""

    def __init__(
        self,
        api: KubernetesClient,
        options: AgentOptions,
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self.list_pods: Callable[[], list[Pod]] = list
        self.wake_pod: Callable[[str], None] = lambda _: None
        self._api, self._options, self._problems, self._clock = api, options, problems, clock
        self._manager: DeviceManager | None = None
        self._is_loaded = asyncio.Event()
        self._are_plugins_taken = False
        """Whether a kubelet gives out their devices, also of those in `plugins_registry`."""
        if (options.data / NODE_FILE).exists() or any(options.data.glob(f"pods/*/{POD_FILE}")):
            self._load()

    async def run(self) -> None:
        """Serve device plugins and the pod resources API, until cancelled."""
        kubelet = self._options.kubelet
        try:
            await run_all(
                self._keep_serving(kubelet / _PLUGINS, self._serve_plugins),
                self._keep_serving(kubelet / "pod-resources", self._serve_pod_resources),
                self._sync(),
            )
        finally:
            if self._manager is not None:
                self._manager.plugins.close()

    def counts(self) -> dict[str, DeviceCounts]:
        """Return the resources of device plugins, including those that have gone recently."""
        return {} if self._manager is None else self._manager.plugins.counts()

    async def register_plugin(self, plugin: PluginInfo, endpoint: Path) -> Callable[[], None]:
        """Register a device plugin or DRA driver, and return the reverse. Raises `DecubeError`."""
        if plugin.type != "DRAPlugin" and self._are_plugins_taken:
            return lambda: None  # After an error it would exit, and so leave the kubelet too.
        manager = self._load()
        registry = manager.drivers if plugin.type == "DRAPlugin" else manager.plugins
        return await registry.register(plugin.name, endpoint, plugin.supported_versions)

    async def allocate(self, pod: Pod) -> None:
        """Assign devices of plugins to a pod in which no container runs. Raises `DecubeError`."""
        if self._manager is not None:
            await self._manager.claims.recover(pod)  # Before its checkpoint is replaced.
            await self._manager.allocator.allocate(pod)

    async def prepare_claims(self, pod: Pod) -> None:
        """Have the drivers prepare a pod's ResourceClaims. Raises `DecubeError`."""
        if _has_claims(pod):
            await self._load().claims.prepare(pod)

    async def prepare_container(self, pod: Pod, container: Container) -> ContainerDevices:
        """Return the devices of a container that is about to start. Raises `DecubeError`."""
        if self._manager is None and not _has_claims(pod):
            return ContainerDevices()
        return await self._load().prepare_container(pod, container)

    def has_devices(self, pod: Pod) -> bool:
        """Return whether a pod has something to release."""
        return self._manager is not None and self._manager.checkpoints.has_pod(uid_of(pod))

    async def release(self, pod: Pod) -> None:
        """Free the devices of a pod whose containers have ended for good. Raises `DecubeError`."""
        await self._load().release(pod, self.list_pods())

    def add_health_to_status(self, pod: Pod, status: PodStatus) -> None:
        """Set `allocatedResourcesStatus` in a pod's new container statuses."""
        if self._manager is not None:
            self._manager.add_health_to_status(pod, status)

    def _load(self) -> DeviceManager:
        if self._manager is None:
            from decube.agent.devices.manager import DeviceManager  # noqa: PLC0415 - optional

            self._manager = DeviceManager(self._api, self._options, self._problems, self._clock)
            self._is_loaded.set()
        return self._manager

    async def _sync(self) -> None:
        await self._is_loaded.wait()
        await self._load().run(self.list_pods, self.wake_pod)

    async def _serve_plugins(self, listener: socket.socket) -> None:
        await wait_until_readable(listener)
        await self._load().plugins.serve_registration(listener, self._options.kubelet / _PLUGINS)

    async def _serve_pod_resources(self, listener: socket.socket) -> None:
        await wait_until_readable(listener)
        from decube.agent.devices import pod_resources  # noqa: PLC0415 - optional

        await pod_resources.PodResourcesService(self._load(), self.list_pods).serve(listener)

    async def _keep_serving(
        self, directory: Path, serve: Callable[[socket.socket], Awaitable[None]]
    ) -> None:
        """Serve on a directory's `kubelet.sock` whenever no kubelet needs it."""
        path = directory / _SOCKET
        while True:
            with await self._listen(directory) as listener, suppress(_SocketLost):
                await run_all(serve(listener), self._raise_when_lost(path, _inode_of(path)))
            _log.warning("the socket for devices was removed or replaced", socket=str(path))

    async def _raise_when_lost(self, path: Path, inode: int | None) -> None:
        # The listener keeps its inode in use, so no new file gets that number.
        while inode is not None and _inode_of(path) == inode:
            await self._clock.sleep(_LISTEN_RETRY_S)
        raise _SocketLost

    async def _listen(self, directory: Path) -> socket.socket:
        """Listen on a directory's `kubelet.sock`, as soon as that is possible."""
        logged = ""
        while True:
            try:
                listener = _replace_sockets(directory)
            except OSError as error:
                self._report_kubelet(directory, error)
                if (reason := system_reason(error)) != logged:
                    path = str(directory / _SOCKET)
                    _log.warning("cannot listen for devices", socket=path, error=reason)
                logged = reason
            else:
                self._report_kubelet(directory, None)
                return listener
            await self._clock.sleep(_LISTEN_RETRY_S)

    def _report_kubelet(self, directory: Path, error: OSError | None) -> None:
        if directory.name != _PLUGINS:
            return
        self._are_plugins_taken = error is not None and error.errno == errno.EADDRINUSE
        if isinstance(error, _KubeletHasDevices):
            # Only an event, unless this node has devices: others do not have the condition.
            self._problems.report(_LEFT_TO_KUBELET, error.strerror or "")
        else:
            self._problems.clear(_LEFT_TO_KUBELET)


def _inode_of(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except OSError:
        return None


def _has_claims(pod: Pod) -> bool:
    status = pod.get("status", {})
    return bool(pod["spec"].get("resourceClaims") or status.get("extendedResourceClaimStatus"))


def _replace_sockets(directory: Path) -> socket.socket:
    """Remove a directory's sockets, and listen on a new `kubelet.sock`. Raises `OSError`.

    Plugins register again when their own socket disappears, or when that one is created.
    """
    directory.mkdir(mode=0o750, parents=True, exist_ok=True)
    path = directory / _SOCKET
    with (
        suppress(ConnectionRefusedError, FileNotFoundError),
        socket.socket(socket.AF_UNIX) as probe,
        short_socket_path(path) as address,
    ):
        probe.setblocking(False)  # noqa: FBT003 - it has no keyword
        probe.connect(address)
        raise OSError(errno.EADDRINUSE, "a kubelet or another agent uses it")
    if (checkpoint := directory / _KUBELET_CHECKPOINT).exists():
        raise _KubeletHasDevices(
            errno.EADDRINUSE,
            "device plugins cannot register, because the pods of a stopped kubelet may have their "
            f"devices: when it and its pods are gone for good, remove {checkpoint}",
        )
    for stale in filter(Path.is_socket, directory.iterdir()):
        stale.unlink(missing_ok=True)
    listener = bind_private_socket(path)
    listener.listen()
    return listener
