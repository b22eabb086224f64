"""A typed client of the CRI over the Unix socket of containerd or CRI-O."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

import structlog

from decube.cri.container_files import ContainerFiles, parse_container_files
from decube.cri.features import RuntimeFeatures, parse_features
from decube.cri.messages import (
    container_message,
    resize_message,
    sandbox_message,
    signal_name,
)
from decube.cri.pause_image import import_pause_image, missing_sandbox_image
from decube.cri.rpc import CALL_S_MAX, SocketClient, is_deadline_exceeded
from decube.cri.types import (
    ContainerExit,
    ContainerInstance,
    ContainerStats,
    ContainerUser,
    Image,
    Sandbox,
)
from decube.kit.errors import DecubeError, NotFound, Unimplemented
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from decube.cri.types import ContainerConfig, RegistryAuth, Resources, SandboxConfig

_STATES: Final[Mapping[int, Literal["created", "running", "exited", "unknown"]]] = {
    pb.CONTAINER_CREATED: "created",
    pb.CONTAINER_RUNNING: "running",
    pb.CONTAINER_EXITED: "exited",
}

_GENERIC_REASONS: Final = ("Completed", "Error")
"""Termination reasons that add nothing to the exit code."""
_REQUIRED_CONDITIONS: Final = ("RuntimeReady", "NetworkReady")
"""containerd 1.7 and later also report deprecation warnings as a false condition."""
PULL_S_MAX: Final = 1800.0
_log = structlog.get_logger("decube.containers")


class ContainerRuntime:
    """The CRI's runtime service. All methods raise `DecubeError` with the runtime's message."""

    def __init__(self, socket: Path) -> None:
        self.socket = socket
        self._client = SocketClient(socket)
        self.images = ImageClient(self._client)

    async def close(self) -> None:
        """Close the connection. Containers keep running."""
        self._client.close()

    async def version(self) -> str:
        """Return the name and version of the runtime."""
        response = await self._client.call(pb.VersionRequest(), pb.VersionResponse)
        return f"{response.runtime_name} {response.runtime_version}"

    async def failed_conditions(self) -> dict[str, str]:
        """Return the messages of false runtime conditions: `RuntimeReady` or `NetworkReady`."""
        response = await self._client.call(pb.StatusRequest(), pb.StatusResponse)
        return {
            condition.type: condition.message or condition.reason or "it gives no reason"
            for condition in response.status.conditions
            if not condition.status and condition.type in _REQUIRED_CONDITIONS
        }

    async def features(self, handler: str = "") -> RuntimeFeatures:
        """Return what the runtime can do with a handler."""
        return (await self.features_by_handler()).get(handler, RuntimeFeatures())

    async def features_by_handler(self) -> dict[str, RuntimeFeatures]:
        """Return the features of all handlers; "" is the default one.

        They are never cached, because the runtime can be upgraded or configured at any time.
        """
        verbose = pb.StatusRequest(verbose=True)
        version, status = await asyncio.gather(
            self._client.call(pb.VersionRequest(), pb.VersionResponse),
            self._client.call(verbose, pb.StatusResponse),
        )
        config = None
        if version.runtime_name != "containerd":
            with suppress(Unimplemented):
                config = await self._client.call(
                    pb.RuntimeConfigRequest(), pb.RuntimeConfigResponse
                )
        return parse_features(version, status, config)

    async def config(self) -> dict[str, Any]:
        """Return containerd's CRI configuration from its verbose status, {} for other runtimes."""
        request = pb.StatusRequest(verbose=True)
        response = await self._client.call(request, pb.StatusResponse)
        config: dict[str, Any] = json.loads(response.info.get("config", "{}"))
        return config

    async def sandbox_image(self) -> Image | None:
        """Return the sandbox (pause) image, None if it is unknown or not present."""
        name = (await self.config()).get("sandboxImage")
        return await self.images.find(name) if name else None

    async def _absent_sandbox_image(self) -> str:
        """Return the name of the sandbox image if it is not present, as after a pull timed out."""
        name: str = (await self.config()).get("sandboxImage", "")
        return "" if not name or await self.images.find(name) else name

    async def run_sandbox(self, sandbox: SandboxConfig) -> str:
        """Start a sandbox and return its id. Falls back to the built-in pause image."""
        request = pb.RunPodSandboxRequest(
            config=await self._sandbox_message(sandbox), runtime_handler=sandbox.runtime_handler
        )
        try:
            response = await self._client.call(request, pb.RunPodSandboxResponse)
        except DecubeError as error:
            name = missing_sandbox_image(error.message) or await self._absent_sandbox_image()
            if not name or not await import_pause_image(self.socket, name):
                raise
            _log.info("using the built-in pause image: the pull failed", image=name)
            response = await self._client.call(request, pb.RunPodSandboxResponse)
        return response.pod_sandbox_id

    async def _sandbox_message(self, sandbox: SandboxConfig) -> pb.PodSandboxConfig:
        config = sandbox_message(sandbox)
        if not sandbox.cgroup_parent:
            features = await self.features(sandbox.runtime_handler)
            # This driver needs a slice. In that of pods, a job would take their memory.
            if features.cgroup_driver == "systemd":
                config.linux.cgroup_parent = "system.slice"
        return config

    async def list_sandboxes(self, labels: Mapping[str, str]) -> list[Sandbox]:
        """Return the sandboxes with these labels, including stopped ones."""
        request = pb.ListPodSandboxRequest(filter=pb.PodSandboxFilter(label_selector=labels))
        response = await self._client.call(request, pb.ListPodSandboxResponse)
        return [
            Sandbox(
                id=sandbox.id,
                namespace=sandbox.metadata.namespace,
                name=sandbox.metadata.name,
                uid=sandbox.metadata.uid,
                attempt=sandbox.metadata.attempt,
                is_ready=sandbox.state == pb.SANDBOX_READY,
                created_ns=sandbox.created_at,
                labels=sandbox.labels,
            )
            for sandbox in response.items
        ]

    async def sandbox_ips(self, sandbox_id: str) -> list[str]:
        """Return the IPs of a sandbox, none if it uses the host network."""
        request = pb.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id)
        response = await self._client.call(request, pb.PodSandboxStatusResponse)
        network = response.status.network
        return [ip for ip in (network.ip, *(extra.ip for extra in network.additional_ips)) if ip]

    async def sandbox_pid(self, sandbox_id: str) -> int:
        """Return the process that holds a sandbox's namespaces, or 0 if the runtime names none."""
        request = pb.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id, verbose=True)
        response = await self._client.call(request, pb.PodSandboxStatusResponse)
        try:
            return int(json.loads(response.info["info"])["pid"])
        except ValueError, LookupError, TypeError:
            return 0

    async def stop_sandbox(self, sandbox_id: str) -> None:
        """Kill the containers of a sandbox and release its IPs. Idempotent."""
        stop = pb.StopPodSandboxRequest(pod_sandbox_id=sandbox_id)
        with suppress(NotFound):  # In containerd 1.6, only the removal is idempotent.
            await self._client.call(stop, pb.StopPodSandboxResponse)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Stop and remove a sandbox with its containers, but keep their logs. Idempotent."""
        await self.stop_sandbox(sandbox_id)
        remove = pb.RemovePodSandboxRequest(pod_sandbox_id=sandbox_id)
        await self._client.call(remove, pb.RemovePodSandboxResponse)

    async def create_container(
        self, sandbox_id: str, sandbox: SandboxConfig, container: ContainerConfig
    ) -> str:
        """Create a container in a sandbox and return its id.

        Raises `Unimplemented` if the runtime would ignore the container's stop signal.
        """
        request = pb.CreateContainerRequest(
            pod_sandbox_id=sandbox_id,
            config=container_message(sandbox, container),
            sandbox_config=await self._sandbox_message(sandbox),
        )
        created = await self._client.call(request, pb.CreateContainerResponse)
        if container.stop_signal:
            await self._verify_stop_signal(created.container_id)
        return created.container_id

    async def _verify_stop_signal(self, container_id: str) -> None:
        """Remove a new container if its status lacks the signal. No feature flag tells that."""
        if not (await self._get_container_status(container_id)).stop_signal:
            await self.remove_container(container_id)
            raise Unimplemented(
                "the container runtime does not support lifecycle.stopSignal: "
                "upgrade it, or set STOPSIGNAL in the image"
            )

    async def start_container(self, container_id: str) -> None:
        """Start a container that was created."""
        request = pb.StartContainerRequest(container_id=container_id)
        await self._client.call(request, pb.StartContainerResponse)

    async def run_container(
        self, sandbox_id: str, sandbox: SandboxConfig, container: ContainerConfig
    ) -> str:
        """Create and start a container in a sandbox, and return its id."""
        container_id = await self.create_container(sandbox_id, sandbox, container)
        await self.start_container(container_id)
        return container_id

    async def resize_container(self, container_id: str, old: Resources, new: Resources) -> None:
        """Change the CPU and memory of a running container. Idempotent."""
        request = pb.UpdateContainerResourcesRequest(
            container_id=container_id, linux=resize_message(old, new)
        )
        await self._client.call(request, pb.UpdateContainerResourcesResponse)

    async def stop_container(self, container_id: str, grace_s: float) -> None:
        """Send the stop signal, then SIGKILL after the grace period. Return once it has exited."""
        request = pb.StopContainerRequest(container_id=container_id, timeout=round(grace_s))
        await self._client.call(request, pb.StopContainerResponse, grace_s + CALL_S_MAX)

    async def remove_container(self, container_id: str) -> None:
        """Remove an exited container. Idempotent."""
        request = pb.RemoveContainerRequest(container_id=container_id)
        await self._client.call(request, pb.RemoveContainerResponse)

    async def list_containers(
        self, labels: Mapping[str, str] | None = None
    ) -> list[ContainerInstance]:
        """Return the containers with these labels. `with_status` adds timestamps and exit codes."""
        request = pb.ListContainersRequest(filter=pb.ContainerFilter(label_selector=labels))
        response = await self._client.call(request, pb.ListContainersResponse)
        return [
            ContainerInstance(
                id=container.id,
                sandbox_id=container.pod_sandbox_id,
                name=container.metadata.name,
                attempt=container.metadata.attempt,
                state=_STATES.get(container.state, "unknown"),
                annotations=container.annotations,
                labels=container.labels,
                created_ns=container.created_at,
                image_id=container.image_ref,
            )
            for container in response.containers
        ]

    async def list_container_states(self) -> dict[str, str]:
        """Return only the state of each container by its id, to detect changes at little cost."""
        response = await self._client.call(pb.ListContainersRequest(), pb.ListContainersResponse)
        return {item.id: _STATES.get(item.state, "unknown") for item in response.containers}

    async def with_status(self, instance: ContainerInstance) -> ContainerInstance:
        """Return a listed container with the timestamps and exit code of its `ContainerStatus`."""
        status = await self._get_container_status(instance.id)
        user = status.user.linux
        return replace(
            instance,
            state=_STATES.get(status.state, "unknown"),
            started_ns=status.started_at,
            finished_ns=status.finished_at,
            exit_code=status.exit_code,
            reason="" if status.reason in _GENERIC_REASONS else status.reason,
            message=status.message,
            image_id=status.image_ref,
            user=ContainerUser(user.uid, user.gid, tuple(user.supplemental_groups))
            if status.user.HasField("linux")
            else None,
            stop_signal=signal_name(status.stop_signal),
        )

    async def get_container_exit(self, container_id: str) -> ContainerExit | None:
        """Return how a container exited, None if it has not. After an exit its log is complete."""
        status = await self._get_container_status(container_id)
        if status.state != pb.CONTAINER_EXITED:
            return None
        is_out_of_memory = status.reason == "OOMKilled"
        return ContainerExit(status.exit_code, is_out_of_memory, status.message, status.finished_at)

    async def container_files(self, container_id: str) -> ContainerFiles:
        """Return where a container's mounts and its root file system are on the host."""
        request = pb.ContainerStatusRequest(container_id=container_id, verbose=True)
        response = await self._client.call(request, pb.ContainerStatusResponse)
        return parse_container_files(response.info)

    async def container_environment(self, container_id: str) -> dict[str, str]:
        """Return the variables with which a container was created. Only containerd tells them."""
        request = pb.ContainerStatusRequest(container_id=container_id, verbose=True)
        response = await self._client.call(request, pb.ContainerStatusResponse)
        spec = json.loads(response.info.get("info") or "{}").get("runtimeSpec") or {}
        entries = (entry.partition("=") for entry in (spec.get("process") or {}).get("env") or ())
        return {name: value for name, _, value in entries}

    async def _get_container_status(self, container_id: str) -> pb.ContainerStatus:
        request = pb.ContainerStatusRequest(container_id=container_id)
        response = await self._client.call(request, pb.ContainerStatusResponse)
        return response.status

    async def exec_sync(
        self, container_id: str, command: Sequence[str], timeout_s: float
    ) -> tuple[int, bytes]:
        """Run a command in a container; return its exit code and output. A timeout is code 1."""
        seconds = max(1, round(timeout_s))
        request = pb.ExecSyncRequest(container_id=container_id, cmd=command, timeout=seconds)
        try:
            response = await self._client.call(request, pb.ExecSyncResponse, seconds + CALL_S_MAX)
        except DecubeError as error:
            if not is_deadline_exceeded(error):
                raise
            return 1, f"the command timed out after {seconds} s".encode()
        return response.exit_code, response.stdout + response.stderr

    async def streaming_url(  # noqa: PLR0913 - the streams
        self,
        container_id: str,
        command: Sequence[str] | None,
        *,
        has_tty: bool,
        has_stdin: bool,
        has_stdout: bool,
        has_stderr: bool,
    ) -> str:
        """Return the runtime's streaming URL for `exec`, or for `attach` if `command` is None."""
        streams = {
            "tty": has_tty,
            "stdin": has_stdin,
            "stdout": has_stdout,
            "stderr": has_stderr,
        }
        if command is None:
            attach = pb.AttachRequest(container_id=container_id, **streams)
            return (await self._client.call(attach, pb.StreamResponse)).url
        request = pb.ExecRequest(container_id=container_id, cmd=command, **streams)
        return (await self._client.call(request, pb.StreamResponse)).url

    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str:
        """Return the runtime's streaming URL for port forwarding to a sandbox.

        WebSocket clients get channels for `ports`; SPDY clients name a port in each stream instead.
        """
        request = pb.PortForwardRequest(pod_sandbox_id=sandbox_id, port=ports)
        return (await self._client.call(request, pb.StreamResponse)).url

    async def reopen_log(self, container_id: str) -> None:
        """Make the runtime reopen a container's log file after it was rotated."""
        request = pb.ReopenContainerLogRequest(container_id=container_id)
        await self._client.call(request, pb.ReopenContainerLogResponse)

    async def watch_exits(self) -> AsyncIterator[str]:
        """Yield the pod uid whenever a container exits. Raises `Unimplemented`."""
        events = self._client.stream(pb.GetEventsRequest(), pb.ContainerEventResponse)
        async with aclosing(events):
            async for event in events:
                if event.container_event_type == pb.CONTAINER_STOPPED_EVENT:
                    yield event.pod_sandbox_status.metadata.uid

    async def list_stats(self) -> list[ContainerStats]:
        """Return the resource usage of all containers. An exited one only uses disk space."""
        request = pb.ListContainerStatsRequest()
        response = await self._client.call(request, pb.ListContainerStatsResponse)
        return [
            ContainerStats(
                id=stats.attributes.id,
                labels=stats.attributes.labels,
                time_ns=stats.cpu.timestamp,
                cpu_ns=stats.cpu.usage_core_nano_seconds.value,
                memory_bytes=stats.memory.working_set_bytes.value,
                disk_bytes=stats.writable_layer.used_bytes.value,
                inodes=stats.writable_layer.inodes_used.value,
            )
            for stats in response.stats
        ]


class ImageClient:
    """The CRI's image service. All methods raise `DecubeError`."""

    def __init__(self, client: SocketClient) -> None:
        self._client = client

    async def find(self, name: str) -> Image | None:
        """Return an image by name or id, None if it is not present."""
        request = pb.ImageStatusRequest(image=pb.ImageSpec(image=name))
        response = await self._client.call(request, pb.ImageStatusResponse)
        return _image_from_cri(response.image) if response.HasField("image") else None

    async def stop_signal(self, name: str) -> str:
        """Return the `STOPSIGNAL` of an image, "" if it has none or is not present."""
        return str((await self._settings(name)).get("StopSignal", ""))

    async def volumes(self, name: str) -> list[str]:
        """Return the `VOLUME`s of an image, none if it is not present."""
        return list((await self._settings(name)).get("Volumes") or ())

    async def entrypoint_and_command(self, name: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the `ENTRYPOINT` and the `CMD` of an image, both empty if it is not present."""
        settings = await self._settings(name)
        return tuple(settings.get("Entrypoint") or ()), tuple(settings.get("Cmd") or ())

    async def _settings(self, name: str) -> dict[str, Any]:
        request = pb.ImageStatusRequest(image=pb.ImageSpec(image=name), verbose=True)
        response = await self._client.call(request, pb.ImageStatusResponse)
        spec = json.loads(response.info.get("info", "{}")).get("imageSpec") or {}
        return spec.get("config") or {}

    async def pull(self, name: str, auth: RegistryAuth | None = None) -> None:
        """Pull an image. Without `auth`, the runtime uses its configured credentials."""
        credentials = None if auth is None else _to_cri_auth_config(auth)
        request = pb.PullImageRequest(image=pb.ImageSpec(image=name), auth=credentials)
        await self._client.call(request, pb.PullImageResponse, PULL_S_MAX)

    async def all(self) -> list[Image]:
        """Return all images on this host."""
        response = await self._client.call(pb.ListImagesRequest(), pb.ListImagesResponse)
        return [_image_from_cri(image) for image in response.images]

    async def remove(self, image_id: str) -> None:
        """Remove an image with all its tags. Idempotent."""
        request = pb.RemoveImageRequest(image=pb.ImageSpec(image=image_id))
        await self._client.call(request, pb.RemoveImageResponse)

    async def directory(self) -> Path:
        """Return the mount point of the image filesystem."""
        request = pb.ImageFsInfoRequest()
        response = await self._client.call(request, pb.ImageFsInfoResponse)
        filesystems = response.image_filesystems
        return Path(filesystems[0].fs_id.mountpoint if filesystems else "/")


def _to_cri_auth_config(auth: RegistryAuth) -> pb.AuthConfig:
    return pb.AuthConfig(
        username=auth.username,
        password=auth.password,
        auth=auth.auth,
        identity_token=auth.identity_token,
        registry_token=auth.registry_token,
        server_address=auth.server_address,
    )


def _image_from_cri(image: pb.Image) -> Image:
    user = image.username or (str(image.uid.value) if image.HasField("uid") else "")
    return Image(
        id=image.id,
        names=(*image.repo_tags, *image.repo_digests),
        size_bytes=image.size,
        user=user,
        is_pinned=image.pinned,
    )
