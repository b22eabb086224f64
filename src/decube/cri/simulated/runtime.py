"""The state of the simulated runtime: it starts, stops and removes sandboxes and containers."""

from __future__ import annotations

import asyncio
import shutil
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.cri.simulated.containers import (
    OUTPUT_S_MAX,
    SimulatedContainer,
    SimulatedSandbox,
)
from decube.cri.simulated.images import ImageCatalogue, SimulatedImage
from decube.cri.simulated.launch_spec import container_launch_spec
from decube.cri.simulated.namespaces import (
    create_namespaces,
    create_socket_in_namespace,
)
from decube.cri.simulated.processes import Process, Spawner, SpawnError, StandardStreams
from decube.cri.simulated.statuses import ContainerEvents
from decube.kit.errors import AlreadyExists, Internal, Invalid, NotFound, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.cri.simulated.network import CniNetwork
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

_HOST_PID_NAMESPACE: Final = "/proc/self/ns/pid"
_HOST_NETWORK_NAMESPACE: Final = "/proc/self/ns/net"
_LOOPBACK: Final = "127.0.0.1"
_PAUSE_COMMAND: Final = ("sleep", "infinity")
"""The pause process of a sandbox with a shared PID namespace."""


class SimulatedRuntime:
    """All sandboxes and containers. `networks` is None if sandboxes use the host network."""

    def __init__(
        self,
        catalogue: ImageCatalogue,
        networks: CniNetwork | None,
        directory: Path,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self.sandboxes: dict[str, SimulatedSandbox] = {}
        self.containers: dict[str, SimulatedContainer] = {}
        self.events = ContainerEvents()
        self._catalogue = catalogue
        self._networks = networks
        self._directory = directory
        self._clock = clock
        self._ids = ids
        self._spawner = Spawner()

    def network_problem(self) -> str:
        """Return why the pod network is not ready, "" if it is."""
        return self._networks.problem() if self._networks else ""

    async def run_sandbox(self, config: pb.PodSandboxConfig, handler: str) -> SimulatedSandbox:
        """Start a sandbox. Raises `DecubeError`."""
        if handler:
            raise Invalid(f'no runtime for "{handler}" is configured', field="runtime_handler")
        if any(sandbox.config.metadata == config.metadata for sandbox in self.sandboxes.values()):
            raise AlreadyExists(f"a pod {config.metadata.name} with this uid and attempt exists")
        options = config.linux.security_context.namespace_options
        kinds = {"uts"} | ({"ipc"} if options.ipc != pb.NODE else set())
        has_network = self._networks is not None and options.network != pb.NODE
        kinds |= {"net"} if has_network else set()
        sandbox_id = self._new_id()
        sandbox = SimulatedSandbox(sandbox_id, config, time.time_ns(), {})
        sandbox.files = _write_sandbox_files(self._directory / sandbox_id, config)
        hostname = config.hostname
        try:
            sandbox.namespaces = await self._spawner.call(
                create_namespaces,
                frozenset(kinds),
                hostname,
                dict(config.linux.sysctls),
            )
        except OSError as error:
            raise Internal(f"failed to create namespaces of a pod: {error}") from error
        self.sandboxes[sandbox_id] = sandbox
        if has_network and self._networks is not None:
            netns_path = sandbox.namespaces.paths["net"]
            try:
                async with sandbox.network_lock:
                    sandbox.addresses = await self._networks.add(
                        sandbox_id, netns_path, config.port_mappings
                    )
            except Unavailable:
                del self.sandboxes[sandbox_id]
                sandbox.namespaces.close()
                sandbox.namespaces = None
                raise
        elif options.network != pb.NODE:
            sandbox.addresses = [_LOOPBACK]
        return sandbox

    async def stop_sandbox(self, sandbox: SimulatedSandbox) -> None:
        """Kill the containers of a sandbox and release its IPs. Idempotent."""
        if not sandbox.is_ready:
            return
        sandbox.is_ready = False
        containers = [
            container for container in self.containers.values() if container.sandbox is sandbox
        ]
        await asyncio.gather(*(container.stop(0) for container in containers))
        if sandbox.pause_process is not None:
            sandbox.pause_process.send(signal.SIGKILL)
            await sandbox.pause_process.exited.wait()
        async with sandbox.network_lock:
            if sandbox.namespaces is None:
                return
            netns_path = sandbox.namespaces.paths.get("net")
            if netns_path and self._networks is not None:
                await self._networks.remove(sandbox.id, netns_path, sandbox.config.port_mappings)
            sandbox.namespaces.close()
            sandbox.namespaces = None

    async def remove_sandbox(self, sandbox: SimulatedSandbox) -> None:
        """Stop and remove a sandbox with its containers."""
        await self.stop_sandbox(sandbox)
        for container in [
            member for member in self.containers.values() if member.sandbox is sandbox
        ]:
            await self.remove(container)
        self.sandboxes.pop(sandbox.id, None)
        shutil.rmtree(self._directory / sandbox.id, ignore_errors=True)

    def create(self, sandbox: SimulatedSandbox, config: pb.ContainerConfig) -> SimulatedContainer:
        """Create a container. Raises `DecubeError`."""
        if sandbox.namespaces is None:
            raise Unavailable(f"sandbox container {sandbox.id} is not running")
        image_id = self._catalogue.find(config.image.image)
        if image_id is None:
            raise NotFound(f'failed to resolve image "{config.image.image}": not found')
        siblings = (
            sibling.config for sibling in self.containers.values() if sibling.sandbox is sandbox
        )
        if any(sibling.metadata == config.metadata for sibling in siblings):
            raise AlreadyExists(f"a container {config.metadata.name} with this attempt exists")
        security = config.linux.security_context
        if security.HasField("run_as_group") and not security.HasField("run_as_user"):
            raise Invalid("run_as_group needs run_as_user", field="run_as_group")
        image, _ = self._catalogue.present[image_id]
        launch_spec = container_launch_spec(config, image, sandbox.namespaces.paths, sandbox.files)
        launch_spec["environment"].setdefault("HOSTNAME", sandbox.config.hostname)
        container = SimulatedContainer(
            self._new_id(),
            sandbox,
            config,
            image=image,
            launch_spec=launch_spec,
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
        pid_namespace = _HOST_PID_NAMESPACE if options.pid == pb.NODE else ""
        if options.pid == pb.POD and container.command:
            pid_namespace = await self._pid_namespace_of(container.sandbox)
        elif options.pid == pb.TARGET:
            target = self.containers.get(options.target_id)
            if target is None or target.process is None:
                raise NotFound(f"the target container {options.target_id} has no process")
            pid_namespace = f"/proc/{target.process.pid}/ns/pid"
        await container.start(self._spawner, pid_namespace)

    async def _pid_namespace_of(self, sandbox: SimulatedSandbox) -> str:
        """Return the path of a sandbox's PID namespace, and start its pause process if needed."""
        async with sandbox.pause_lock:
            if sandbox.pause_process is None:
                streams = StandardStreams(has_tty=False, has_stdin=False)
                config = pb.ContainerConfig(command=_PAUSE_COMMAND)
                launch_spec = container_launch_spec(config, SimulatedImage(["pause"]), {}, {})
                try:
                    sandbox.pause_process = await self._spawner.start(
                        launch_spec, streams, pid_namespace=""
                    )
                except SpawnError as error:
                    raise Internal(f"no first process: {error}") from error
                streams.close()
        return f"/proc/{sandbox.pause_process.pid}/ns/pid"

    async def remove(self, container: SimulatedContainer) -> None:
        """Kill and remove a container."""
        await container.stop(0)
        if self.containers.pop(container.id, None) is not None:
            self.events.report(container, is_removed=True)

    async def execute(
        self,
        container: SimulatedContainer,
        command: Sequence[str],
        streams: StandardStreams,
        *,
        has_tty: bool,
    ) -> Process | None:
        """Start a command in a running container. Raises `SpawnError`."""
        return await container.execute(self._spawner, command, streams, has_tty=has_tty)

    async def run_command(
        self, container: SimulatedContainer, command: Sequence[str], timeout_s: int
    ) -> tuple[int, dict[str, bytes]]:
        """Run a command until it exits; return its exit code and output. Raises `DecubeError`."""
        output = {"stdout": b"", "stderr": b""}

        async def collect(stream: str, data: bytes) -> None:
            output[stream] += data

        streams = StandardStreams(has_tty=False, has_stdin=False)
        try:
            process = await self.execute(container, command, streams, has_tty=False)
        except SpawnError as error:
            raise Internal(f"failed to exec in container: {error}") from error
        if process is None:
            return 0, output
        copying = asyncio.create_task(streams.copy(collect), name="runtime-command")
        try:
            async with asyncio.timeout(timeout_s or None):
                await process.exited.wait()
            await asyncio.wait((copying,), timeout=OUTPUT_S_MAX)
        except TimeoutError:
            raise Unavailable(
                f"failed to exec in container: timeout {timeout_s}s exceeded"
            ) from None
        finally:
            process.send(signal.SIGKILL)
            await cancel_and_wait(copying)
        return process.code, output

    async def connect(
        self, sandbox: SimulatedSandbox, port: int
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to a port on the loopback address of a sandbox. Raises `OSError`."""
        netns_path = (
            _HOST_NETWORK_NAMESPACE
            if sandbox.namespaces is None
            else sandbox.namespaces.paths.get("net")
        )
        connection = await self._spawner.call(
            create_socket_in_namespace, netns_path or _HOST_NETWORK_NAMESPACE
        )
        connection.setblocking(False)  # noqa: FBT003 - the only argument
        try:
            await asyncio.get_running_loop().sock_connect(connection, (_LOOPBACK, port))
        except OSError:
            connection.close()
            raise
        return await asyncio.open_connection(sock=connection)

    async def close(self) -> None:
        """Remove all sandboxes."""
        for sandbox in list(self.sandboxes.values()):
            await self.remove_sandbox(sandbox)
        self._spawner.close()

    def _new_id(self) -> str:
        """Return an id that looks like containerd's."""
        return (self._ids.uid() + self._ids.uid()).replace("-", "")


def _write_sandbox_files(directory: Path, config: pb.PodSandboxConfig) -> dict[str, str]:
    """Write `hostname` and `resolv.conf`; return their host paths by their path in containers."""
    directory.mkdir(parents=True)
    contents = {"/etc/hostname": f"{config.hostname}\n", "/etc/resolv.conf": _resolv_conf(config)}
    sources = {}
    for target, text in contents.items():
        file = directory / Path(target).name
        file.write_text(text)
        sources[target] = str(file)
    return sources


def _resolv_conf(config: pb.PodSandboxConfig) -> str:
    if not config.HasField("dns_config"):
        host_file = Path("/etc/resolv.conf")
        return host_file.read_text() if host_file.exists() else ""
    dns = config.dns_config
    lines = [f"search {' '.join(dns.searches)}"] if dns.searches else []
    lines += [f"nameserver {server}" for server in dns.servers]
    lines += [f"options {' '.join(dns.options)}"] if dns.options else []
    return "".join(f"{line}\n" for line in lines)
