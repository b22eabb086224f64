"""A typed client of the CRI over the Unix socket of containerd or CRI-O."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

import grpc
import structlog

from decube.containers.containerd_config import cgroup_parent
from decube.containers.messages import container_config, pod_config
from decube.containers.pause_image import add_pod_image, missing_image
from decube.containers.rpc import CALL_S_MAX, connect, error_of, is_late, response_of
from decube.containers.types import ContainerExit, ContainerInstance, ContainerStats, Image, Sandbox
from decube.kit.errors import DecubeError, NotFound
from decube.pb.cri import runtime_pb2 as pb
from decube.pb.cri.runtime_pb2_grpc import ImageServiceStub, RuntimeServiceStub

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from decube.containers.types import ContainerConfig, RegistryAuth, SandboxConfig

_STATES: Final[Mapping[int, Literal["created", "running", "exited", "unknown"]]] = {
    pb.CONTAINER_CREATED: "created",
    pb.CONTAINER_RUNNING: "running",
    pb.CONTAINER_EXITED: "exited",
}

_USUAL: Final = ("Completed", "Error")
"""Reasons that only repeat the exit code."""
PULL_S_MAX: Final = 1800.0
_log = structlog.get_logger("decube.containers")


class ContainerRuntime:
    """The runtime of this machine. All methods raise `DecubeError` with the runtime's reason."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._channel = connect(socket)
        self._runtime = RuntimeServiceStub(self._channel)
        self.images = Images(self._channel)
        self._settings: dict[str, Any] | None = None

    async def close(self) -> None:
        """End the connection. Containers continue."""
        await self._channel.close()

    async def version(self) -> str:
        """Return name and version of the runtime."""
        answer = await response_of(self._runtime.Version(pb.VersionRequest(), timeout=CALL_S_MAX))
        return f"{answer.runtime_name} {answer.runtime_version}"

    async def failed_conditions(self) -> dict[str, str]:
        """Return what the runtime misses: `RuntimeReady` or `NetworkReady`, with the reason."""
        answer = await response_of(self._runtime.Status(pb.StatusRequest(), timeout=CALL_S_MAX))
        return {one.type: one.message for one in answer.status.conditions if not one.status}

    async def config(self) -> dict[str, Any]:
        """Return what containerd was configured with, as far as it says so."""
        request = pb.StatusRequest(verbose=True)
        answer = await response_of(self._runtime.Status(request, timeout=CALL_S_MAX))
        found: dict[str, Any] = json.loads(answer.info.get("config", "{}"))
        return found

    async def sandbox_image(self) -> Image | None:
        """Return the image with which every pod starts, if it is known."""
        name = (await self.config()).get("sandboxImage")
        return await self.images.find(name) if name else None

    async def _missing_image(self) -> str:
        """Return the name of that image if the runtime lacks it, for example after a long try."""
        name: str = (await self.config()).get("sandboxImage", "")
        return "" if not name or await self.images.find(name) else name

    async def run_sandbox(self, pod: SandboxConfig) -> str:
        """Start a pod without containers, and return its id."""
        request = pb.RunPodSandboxRequest(
            config=await self._config_of(pod), runtime_handler=pod.runtime_handler
        )
        try:
            answer = await response_of(self._runtime.RunPodSandbox(request, timeout=CALL_S_MAX))
        except DecubeError as error:
            self._settings = None  # The runtime can have restarted with others.
            name = missing_image(error.message) or await self._missing_image()
            if not name or not await add_pod_image(self._socket, name):
                raise
            _log.info("pods start with DeCube's own image, as no registry has theirs", image=name)
            answer = await response_of(self._runtime.RunPodSandbox(request, timeout=CALL_S_MAX))
        return answer.pod_sandbox_id

    async def _config_of(self, pod: SandboxConfig) -> pb.PodSandboxConfig:
        if self._settings is None:
            self._settings = await self.config()
        config = pod_config(pod)
        if not pod.cgroup_parent:
            config.linux.cgroup_parent = cgroup_parent(self._settings, pod.runtime_handler)
        return config

    async def list_sandboxes(self, labels: Mapping[str, str]) -> list[Sandbox]:
        """Return all pods with these labels, also those that have ended."""
        request = pb.ListPodSandboxRequest(filter=pb.PodSandboxFilter(label_selector=labels))
        answer = await response_of(self._runtime.ListPodSandbox(request, timeout=CALL_S_MAX))
        return [
            Sandbox(
                id=pod.id,
                namespace=pod.metadata.namespace,
                name=pod.metadata.name,
                uid=pod.metadata.uid,
                attempt=pod.metadata.attempt,
                is_ready=pod.state == pb.SANDBOX_READY,
                created_ns=pod.created_at,
                labels=pod.labels,
            )
            for pod in answer.items
        ]

    async def sandbox_ips(self, pod_id: str) -> list[str]:
        """Return the addresses of a pod, none if it has the machine's network."""
        request = pb.PodSandboxStatusRequest(pod_sandbox_id=pod_id)
        answer = await response_of(self._runtime.PodSandboxStatus(request, timeout=CALL_S_MAX))
        network = answer.status.network
        return [ip for ip in (network.ip, *(one.ip for one in network.additional_ips)) if ip]

    async def stop_sandbox(self, pod_id: str) -> None:
        """Kill the containers of a pod, and free its address. Can be repeated."""
        stop = pb.StopPodSandboxRequest(pod_sandbox_id=pod_id)
        with suppress(NotFound):  # containerd 1.6 accepts only the removal again
            await response_of(self._runtime.StopPodSandbox(stop, timeout=CALL_S_MAX))

    async def remove_sandbox(self, pod_id: str) -> None:
        """Kill the containers of a pod, and remove everything but its logs. Can be repeated."""
        await self.stop_sandbox(pod_id)
        remove = pb.RemovePodSandboxRequest(pod_sandbox_id=pod_id)
        await response_of(self._runtime.RemovePodSandbox(remove, timeout=CALL_S_MAX))

    async def create_container(
        self, pod_id: str, pod: SandboxConfig, container: ContainerConfig
    ) -> str:
        """Create a container in a pod, and return its id."""
        request = pb.CreateContainerRequest(
            pod_sandbox_id=pod_id,
            config=container_config(pod, container),
            sandbox_config=await self._config_of(pod),
        )
        created = await response_of(self._runtime.CreateContainer(request, timeout=CALL_S_MAX))
        return created.container_id

    async def start_container(self, container_id: str) -> None:
        """Start a container that was created."""
        request = pb.StartContainerRequest(container_id=container_id)
        await response_of(self._runtime.StartContainer(request, timeout=CALL_S_MAX))

    async def run_container(
        self, pod_id: str, pod: SandboxConfig, container: ContainerConfig
    ) -> str:
        """Create and start a container in a pod, and return its id."""
        container_id = await self.create_container(pod_id, pod, container)
        await self.start_container(container_id)
        return container_id

    async def stop_container(self, container_id: str, grace_s: float) -> None:
        """Send the image's stop signal, and kill after the grace. Return when it has ended."""
        request = pb.StopContainerRequest(container_id=container_id, timeout=round(grace_s))
        await response_of(self._runtime.StopContainer(request, timeout=grace_s + CALL_S_MAX))

    async def remove_container(self, container_id: str) -> None:
        """Remove a container that has ended. Can be repeated."""
        request = pb.RemoveContainerRequest(container_id=container_id)
        await response_of(self._runtime.RemoveContainer(request, timeout=CALL_S_MAX))

    async def list_containers(
        self, labels: Mapping[str, str] | None = None
    ) -> list[ContainerInstance]:
        """Return all containers with these labels. Only `complete` knows how they ended."""
        request = pb.ListContainersRequest(filter=pb.ContainerFilter(label_selector=labels))
        answer = await response_of(self._runtime.ListContainers(request, timeout=CALL_S_MAX))
        return [
            ContainerInstance(
                id=one.id,
                pod_id=one.pod_sandbox_id,
                name=one.metadata.name,
                attempt=one.metadata.attempt,
                state=_STATES.get(one.state, "unknown"),
                annotations=one.annotations,
                labels=one.labels,
                created_ns=one.created_at,
                image_id=one.image_ref,
            )
            for one in answer.containers
        ]

    async def with_status(self, run: ContainerInstance) -> ContainerInstance:
        """Return a container with its times, and how it has ended."""
        status = await self._status_of(run.id)
        return replace(
            run,
            state=_STATES.get(status.state, "unknown"),
            started_ns=status.started_at,
            finished_ns=status.finished_at,
            exit_code=status.exit_code,
            reason="" if status.reason in _USUAL else status.reason,
            message=status.message,
            image_id=status.image_ref,
        )

    async def exit_of(self, container_id: str) -> ContainerExit | None:
        """Return how a container has ended, None if it runs. Its log is then complete."""
        status = await self._status_of(container_id)
        if status.state != pb.CONTAINER_EXITED:
            return None
        return ContainerExit(status.exit_code, status.reason == "OOMKilled", status.message)

    async def _status_of(self, container_id: str) -> pb.ContainerStatus:
        request = pb.ContainerStatusRequest(container_id=container_id)
        answer = await response_of(self._runtime.ContainerStatus(request, timeout=CALL_S_MAX))
        return answer.status

    async def exec_sync(
        self, container_id: str, command: Sequence[str], timeout_s: float
    ) -> tuple[int, bytes]:
        """Run a command in a container; return its exit code and output. Too slow is a failure."""
        seconds = max(1, round(timeout_s))
        request = pb.ExecSyncRequest(container_id=container_id, cmd=command, timeout=seconds)
        try:
            answer = await response_of(
                self._runtime.ExecSync(request, timeout=seconds + CALL_S_MAX)
            )
        except DecubeError as error:
            if not is_late(error):
                raise
            return 1, f"the command has not ended within {seconds} s".encode()
        return answer.exit_code, answer.stdout + answer.stderr

    async def streaming_url(  # noqa: PLR0913 - the streams
        self,
        container_id: str,
        command: Sequence[str] | None,
        *,
        has_terminal: bool,
        has_input: bool,
        has_output: bool,
        has_errors: bool,
    ) -> str:
        """Return an address for the streams of a command, or of the container itself."""
        streams = {
            "tty": has_terminal,
            "stdin": has_input,
            "stdout": has_output,
            "stderr": has_errors,
        }
        if command is None:
            attach = pb.AttachRequest(container_id=container_id, **streams)
            return (await response_of(self._runtime.Attach(attach, timeout=CALL_S_MAX))).url
        request = pb.ExecRequest(container_id=container_id, cmd=command, **streams)
        return (await response_of(self._runtime.Exec(request, timeout=CALL_S_MAX))).url

    async def port_forward_url(self, pod_id: str) -> str:
        """Return an address that leads to the ports of a pod."""
        request = pb.PortForwardRequest(pod_sandbox_id=pod_id)
        return (await response_of(self._runtime.PortForward(request, timeout=CALL_S_MAX))).url

    async def reopen_log(self, container_id: str) -> None:
        """Let a container write to a new file, after its log was renamed."""
        request = pb.ReopenContainerLogRequest(container_id=container_id)
        await response_of(self._runtime.ReopenContainerLog(request, timeout=CALL_S_MAX))

    async def watch_exits(self) -> AsyncIterator[str]:
        """Yield the `uid` of a pod whenever one of its containers ends. Raises `Unimplemented`."""
        call = self._runtime.GetContainerEvents(pb.GetEventsRequest())
        try:
            async for event in call:
                if event.container_event_type == pb.CONTAINER_STOPPED_EVENT:
                    yield event.pod_sandbox_status.metadata.uid
        except grpc.aio.AioRpcError as error:
            raise error_of(error) from error
        finally:
            call.cancel()

    async def list_stats(self) -> list[ContainerStats]:
        """Return what all running containers use."""
        request = pb.ListContainerStatsRequest()
        answer = await response_of(self._runtime.ListContainerStats(request, timeout=CALL_S_MAX))
        return [
            ContainerStats(
                id=one.attributes.id,
                labels=one.attributes.labels,
                time_ns=one.cpu.timestamp,
                cpu_ns=one.cpu.usage_core_nano_seconds.value,
                memory_bytes=one.memory.working_set_bytes.value,
                disk_bytes=one.writable_layer.used_bytes.value,
            )
            for one in answer.stats
        ]


class Images:
    """Finds, fetches and removes images. All methods raise `DecubeError`."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._stub = ImageServiceStub(channel)

    async def find(self, name: str) -> Image | None:
        """Return an image by its name or id, None if it is not on this machine."""
        request = pb.ImageStatusRequest(image=pb.ImageSpec(image=name))
        answer = await response_of(self._stub.ImageStatus(request, timeout=CALL_S_MAX))
        return _image(answer.image) if answer.HasField("image") else None

    async def pull(self, name: str, login: RegistryAuth | None = None) -> None:
        """Fetch an image from its registry. Without a login, the runtime uses its own."""
        credentials = None if login is None else _credentials(login)
        request = pb.PullImageRequest(image=pb.ImageSpec(image=name), auth=credentials)
        await response_of(self._stub.PullImage(request, timeout=PULL_S_MAX))

    async def all(self) -> list[Image]:
        """Return all images."""
        answer = await response_of(
            self._stub.ListImages(pb.ListImagesRequest(), timeout=CALL_S_MAX)
        )
        return [_image(one) for one in answer.images]

    async def remove(self, image_id: str) -> None:
        """Remove an image with all its names. Can be repeated."""
        request = pb.RemoveImageRequest(image=pb.ImageSpec(image=image_id))
        await response_of(self._stub.RemoveImage(request, timeout=CALL_S_MAX))

    async def directory(self) -> Path:
        """Return where the images are."""
        request = pb.ImageFsInfoRequest()
        answer = await response_of(self._stub.ImageFsInfo(request, timeout=CALL_S_MAX))
        found = [one.fs_id.mountpoint for one in answer.image_filesystems]
        return Path(found[0] if found else "/")


def _credentials(login: RegistryAuth) -> pb.AuthConfig:
    return pb.AuthConfig(
        username=login.username,
        password=login.password,
        auth=login.auth,
        identity_token=login.identity_token,
        registry_token=login.registry_token,
    )


def _image(found: pb.Image) -> Image:
    user = found.username or (str(found.uid.value) if found.HasField("uid") else "")
    return Image(
        id=found.id,
        names=(*found.repo_tags, *found.repo_digests),
        size_bytes=found.size,
        user=user,
        is_pinned=found.pinned,
    )
