"""The simulated machine: starts, stops and removes pods and containers."""

from __future__ import annotations

import asyncio
import shutil
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.containers.simulated.containers import SimulatedContainer, SimulatedPod
from decube.containers.simulated.images import ImageSettings
from decube.containers.simulated.launch_spec import settings_of
from decube.containers.simulated.namespaces import KINDS, create_namespaces, socket_in
from decube.containers.simulated.processes import CannotStart, Spawner, Streams
from decube.containers.simulated.statuses import Events
from decube.kit.errors import AlreadyExists, Internal, Invalid, NotFound, Unavailable
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.containers.simulated.images import Catalogue
    from decube.containers.simulated.network import CniNetwork
    from decube.containers.simulated.processes import Process
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

_OWN_PROCESSES: Final = "/proc/self/ns/pid"
_OWN_NETWORK: Final = "/proc/self/ns/net"
_OUTPUT_S_MAX: Final = 1.0
_OWN_ADDRESS: Final = "127.0.0.1"
_HOLDER: Final = ("sleep", "infinity")
"""The first process of a pod whose containers see each other's processes."""


class Machine:
    """All pods and containers. `networks` is None if pods share the machine's network."""

    def __init__(
        self,
        catalogue: Catalogue,
        networks: CniNetwork | None,
        directory: Path,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self.pods: dict[str, SimulatedPod] = {}
        self.containers: dict[str, SimulatedContainer] = {}
        self.events = Events()
        self._catalogue = catalogue
        self._networks = networks
        self._directory = directory
        self._clock = clock
        self._ids = ids
        self._spawner = Spawner()

    def network_problem(self) -> str:
        """Return why pods cannot have a network, "" if they can."""
        return self._networks.problem() if self._networks else ""

    async def run_pod(self, config: pb.PodSandboxConfig, handler: str) -> SimulatedPod:
        """Start a pod. Raises `DecubeError`."""
        if handler:
            raise Invalid(f'no runtime for "{handler}" is configured', field="runtime_handler")
        if any(pod.config.metadata == config.metadata for pod in self.pods.values()):
            raise AlreadyExists(f"a pod {config.metadata.name} with this uid and attempt exists")
        options = config.linux.security_context.namespace_options
        kinds = {"uts"} | ({"ipc"} if options.ipc != pb.NODE else set())
        has_network = self._networks is not None and options.network != pb.NODE
        kinds |= {"net"} if has_network else set()
        pod_id = self._new_id()
        pod = SimulatedPod(pod_id, config, handler, time.time_ns(), {})
        pod.files = write_files(self._directory / pod_id, config)
        hostname = config.hostname
        try:
            pod.namespaces = await self._spawner.call(
                create_namespaces,
                frozenset(kinds & KINDS.keys()),
                hostname,
                dict(config.linux.sysctls),
            )
        except OSError as error:
            raise Internal(f"failed to create namespaces of a pod: {error}") from error
        self.pods[pod_id] = pod
        if has_network and self._networks is not None:
            place = pod.namespaces.places["net"]
            try:
                pod.addresses = await self._networks.add(pod_id, place, config.port_mappings)
            except Unavailable:
                del self.pods[pod_id]
                pod.namespaces.close()
                raise
        elif options.network != pb.NODE:
            pod.addresses = [_OWN_ADDRESS]
        return pod

    async def stop_pod(self, pod: SimulatedPod) -> None:
        """Kill the containers of a pod, and free its addresses. Can be repeated."""
        if not pod.is_ready:
            return
        pod.is_ready = False
        own = [one for one in self.containers.values() if one.pod is pod]
        await asyncio.gather(*(one.stop(0) for one in own))
        if pod.holder is not None:
            pod.holder.send(signal.SIGKILL)
            await pod.holder.ended.wait()
        if pod.namespaces is not None:
            place = pod.namespaces.places.get("net")
            if place and self._networks is not None:
                await self._networks.remove(pod.id, place, pod.config.port_mappings)
            pod.namespaces.close()
            pod.namespaces = None

    async def remove_pod(self, pod: SimulatedPod) -> None:
        """Stop a pod, and forget it with its containers."""
        await self.stop_pod(pod)
        for container in [one for one in self.containers.values() if one.pod is pod]:
            await self.remove(container)
        self.pods.pop(pod.id, None)
        shutil.rmtree(self._directory / pod.id, ignore_errors=True)

    def create(self, pod: SimulatedPod, config: pb.ContainerConfig) -> SimulatedContainer:
        """Create a container. Raises `DecubeError`."""
        if pod.namespaces is None:
            raise Unavailable(f"sandbox container {pod.id} is not running")
        image_id = self._catalogue.find(config.image.image)
        if image_id is None:
            raise NotFound(f'failed to resolve image "{config.image.image}": not found')
        others = (one.config for one in self.containers.values() if one.pod is pod)
        if any(one.metadata == config.metadata for one in others):
            raise AlreadyExists(f"a container {config.metadata.name} with this attempt exists")
        security = config.linux.security_context
        if security.HasField("run_as_group") and not security.HasField("run_as_user"):
            raise Invalid("run_as_group needs run_as_user", field="run_as_group")
        image, _ = self._catalogue.present[image_id]
        settings = settings_of(config, image, pod.namespaces.places, pod.files)
        settings["environment"].setdefault("HOSTNAME", pod.config.hostname)
        container = SimulatedContainer(
            self._new_id(),
            pod,
            config,
            image=image,
            settings=settings,
            clock=self._clock,
            changed=self.events.report,
        )
        self.containers[container.id] = container
        self.events.report(container)
        return container

    async def start(self, container: SimulatedContainer) -> None:
        """Start a container. Raises `DecubeError`."""
        if container.state != pb.CONTAINER_CREATED:
            raise Unavailable(f"container {container.id} has already started")
        options = container.config.linux.security_context.namespace_options
        processes = _OWN_PROCESSES if options.pid == pb.NODE else ""
        if options.pid == pb.POD and container.command:
            processes = await self._processes_of(container.pod)
        elif options.pid == pb.TARGET:
            target = self.containers.get(options.target_id)
            if target is None or target.process is None:
                raise NotFound(f"the target container {options.target_id} has no process")
            processes = f"/proc/{target.process.pid}/ns/pid"
        await container.start(self._spawner, processes)

    async def _processes_of(self, pod: SimulatedPod) -> str:
        """Return the process namespace of a pod, which lives as long as its first process."""
        async with pod.holding:
            if pod.holder is None:
                streams = Streams(has_terminal=False, has_input=False)
                config = pb.ContainerConfig(command=_HOLDER)
                settings = settings_of(config, ImageSettings(["pause"]), {}, {})
                try:
                    pod.holder = await self._spawner.start(settings, streams.files, processes="")
                except CannotStart as error:
                    raise Internal(f"no first process: {error}") from error
                finally:
                    streams.release()
                    streams.close()
        return f"/proc/{pod.holder.pid}/ns/pid"

    async def remove(self, container: SimulatedContainer) -> None:
        """Kill and forget a container."""
        await container.stop(0)
        if self.containers.pop(container.id, None) is not None:
            self.events.report(container, is_removed=True)

    async def execute(
        self,
        container: SimulatedContainer,
        command: Sequence[str],
        streams: Streams,
        *,
        has_terminal: bool,
    ) -> Process | None:
        """Start a command in a running container. Raises `CannotStart`."""
        return await container.execute(self._spawner, command, streams, has_terminal=has_terminal)

    async def run_command(
        self, container: SimulatedContainer, command: Sequence[str], limit_s: int
    ) -> tuple[int, dict[str, bytes]]:
        """Run a command to its end; return its exit code and output. Raises `DecubeError`."""
        output = {"stdout": b"", "stderr": b""}

        async def take(stream: str, data: bytes) -> None:
            output[stream] += data

        streams = Streams(has_terminal=False, has_input=False)
        try:
            process = await self.execute(container, command, streams, has_terminal=False)
        except CannotStart as error:
            raise Internal(f"failed to exec in container: {error}") from error
        if process is None:
            return 0, output
        copying = asyncio.create_task(streams.copy(take), name="runtime-command")
        try:
            async with asyncio.timeout(limit_s or None):
                await process.ended.wait()
            # Its children can keep the output open.
            await asyncio.wait((copying,), timeout=_OUTPUT_S_MAX)
        except TimeoutError:
            raise Unavailable(f"failed to exec in container: timeout {limit_s}s exceeded") from None
        finally:
            process.send(signal.SIGKILL)
            copying.cancel()
            await asyncio.gather(copying, return_exceptions=True)
        return process.code, output

    async def connect(
        self, pod: SimulatedPod, port: int
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to a port on the loopback address of a pod. Raises `OSError`."""
        place = _OWN_NETWORK if pod.namespaces is None else pod.namespaces.places.get("net")
        opened = await self._spawner.call(socket_in, place or _OWN_NETWORK)
        opened.setblocking(False)  # noqa: FBT003 - the only argument
        try:
            await asyncio.get_running_loop().sock_connect(opened, (_OWN_ADDRESS, port))
        except OSError:
            opened.close()
            raise
        return await asyncio.open_connection(sock=opened)

    async def close(self) -> None:
        """Remove all pods."""
        for pod in list(self.pods.values()):
            await self.remove_pod(pod)
        self._spawner.close()

    def _new_id(self) -> str:
        """Return an id that looks like containerd's."""
        return (self._ids.uid() + self._ids.uid()).replace("-", "")


# MERGED The files that a runtime writes for the containers of a pod.


def write_files(directory: Path, config: pb.PodSandboxConfig) -> dict[str, str]:
    """Write name and name servers of a pod; return the files by their place in containers."""
    directory.mkdir(parents=True)
    wanted = {"/etc/hostname": f"{config.hostname}\n", "/etc/resolv.conf": _resolver(config)}
    found = {}
    for place, text in wanted.items():
        file = directory / Path(place).name
        file.write_text(text)
        found[place] = str(file)
    return found


def _resolver(config: pb.PodSandboxConfig) -> str:
    if not config.HasField("dns_config"):
        own = Path("/etc/resolv.conf")
        return own.read_text() if own.exists() else ""
    names = config.dns_config
    lines = [f"search {' '.join(names.searches)}"] if names.searches else []
    lines += [f"nameserver {one}" for one in names.servers]
    lines += [f"options {' '.join(names.options)}"] if names.options else []
    return "".join(f"{line}\n" for line in lines)
