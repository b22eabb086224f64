"""The CRI's runtime service, served by the simulated runtime."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.cri.simulated import statuses
from decube.kit.errors import NotFound, Unavailable
from decube.kit.version import product_version
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.cri.simulated.containers import SimulatedContainer, SimulatedSandbox
    from decube.cri.simulated.runtime import SimulatedRuntime
    from decube.cri.simulated.streaming import StreamingServer

_API_VERSION: Final = "v1"


class RuntimeService:
    """Translates CRI calls to operations on a `SimulatedRuntime`."""

    def __init__(self, runtime: SimulatedRuntime, streaming: StreamingServer) -> None:
        self._runtime = runtime
        self._streaming = streaming

    async def Version(self, _: pb.VersionRequest) -> pb.VersionResponse:
        """Return name and version."""
        return pb.VersionResponse(
            version=_API_VERSION,
            runtime_name="decube-simulated",
            runtime_version=product_version(),
            runtime_api_version=_API_VERSION,
        )

    async def Status(self, _: pb.StatusRequest) -> pb.StatusResponse:
        """Return the conditions `RuntimeReady` and `NetworkReady`."""
        problem = self._runtime.network_problem()
        network = pb.RuntimeCondition(type="NetworkReady", status=not problem, message=problem)
        ready = pb.RuntimeCondition(type="RuntimeReady", status=True)
        return pb.StatusResponse(status=pb.RuntimeStatus(conditions=[ready, network]))

    async def RuntimeConfig(self, _: pb.RuntimeConfigRequest) -> pb.RuntimeConfigResponse:
        """Return no cgroup driver: pods have no cgroups here."""
        return pb.RuntimeConfigResponse()

    async def RunPodSandbox(self, request: pb.RunPodSandboxRequest) -> pb.RunPodSandboxResponse:
        """Start a sandbox."""
        sandbox = await self._runtime.run_sandbox(request.config, request.runtime_handler)
        return pb.RunPodSandboxResponse(pod_sandbox_id=sandbox.id)

    async def StopPodSandbox(self, request: pb.StopPodSandboxRequest) -> pb.StopPodSandboxResponse:
        """Stop a sandbox, if it exists."""
        if sandbox := self._runtime.sandboxes.get(request.pod_sandbox_id):
            await self._runtime.stop_sandbox(sandbox)
        return pb.StopPodSandboxResponse()

    async def RemovePodSandbox(
        self, request: pb.RemovePodSandboxRequest
    ) -> pb.RemovePodSandboxResponse:
        """Remove a sandbox, if it exists."""
        if sandbox := self._runtime.sandboxes.get(request.pod_sandbox_id):
            await self._runtime.remove_sandbox(sandbox)
        return pb.RemovePodSandboxResponse()

    async def PodSandboxStatus(
        self, request: pb.PodSandboxStatusRequest
    ) -> pb.PodSandboxStatusResponse:
        """Return the status of a sandbox."""
        sandbox = self._get_sandbox(request.pod_sandbox_id)
        return pb.PodSandboxStatusResponse(status=statuses.sandbox_status(sandbox))

    async def ListPodSandbox(self, request: pb.ListPodSandboxRequest) -> pb.ListPodSandboxResponse:
        """Return the sandboxes that match the filter."""
        selector = request.filter
        sandboxes = [
            statuses.sandbox_summary(sandbox)
            for sandbox in self._runtime.sandboxes.values()
            if sandbox.id.startswith(selector.id)
            and _has_labels(sandbox.config.labels, selector.label_selector)
            and (
                not selector.HasField("state")
                or selector.state.state == statuses.sandbox_state(sandbox)
            )
        ]
        return pb.ListPodSandboxResponse(items=sandboxes)

    async def CreateContainer(
        self, request: pb.CreateContainerRequest
    ) -> pb.CreateContainerResponse:
        """Create a container in a sandbox."""
        sandbox = self._get_sandbox(request.pod_sandbox_id)
        return pb.CreateContainerResponse(
            container_id=self._runtime.create(sandbox, request.config).id
        )

    async def StartContainer(self, request: pb.StartContainerRequest) -> pb.StartContainerResponse:
        """Start a container."""
        await self._runtime.start(self._get_container(request.container_id))
        return pb.StartContainerResponse()

    async def StopContainer(self, request: pb.StopContainerRequest) -> pb.StopContainerResponse:
        """Stop a container, if it exists."""
        if container := self._runtime.containers.get(request.container_id):
            await container.stop(request.timeout)
        return pb.StopContainerResponse()

    async def RemoveContainer(
        self, request: pb.RemoveContainerRequest
    ) -> pb.RemoveContainerResponse:
        """Remove a container, if it exists."""
        if container := self._runtime.containers.get(request.container_id):
            await self._runtime.remove(container)
        return pb.RemoveContainerResponse()

    async def UpdateContainerResources(
        self, request: pb.UpdateContainerResourcesRequest
    ) -> pb.UpdateContainerResourcesResponse:
        """Change the resources of a container."""
        self._get_container(request.container_id).resize(request.linux)
        return pb.UpdateContainerResourcesResponse()

    async def ListContainers(self, request: pb.ListContainersRequest) -> pb.ListContainersResponse:
        """Return the containers that match the filter."""
        selector = request.filter
        containers = [
            statuses.container_summary(container)
            for container in self._matching_containers(
                selector.id, selector.pod_sandbox_id, selector.label_selector
            )
            if not selector.HasField("state") or selector.state.state == container.state
        ]
        return pb.ListContainersResponse(containers=containers)

    async def ContainerStatus(
        self, request: pb.ContainerStatusRequest
    ) -> pb.ContainerStatusResponse:
        """Return the status of a container."""
        container = self._get_container(request.container_id)
        return pb.ContainerStatusResponse(status=statuses.container_status(container))

    async def ReopenContainerLog(
        self, request: pb.ReopenContainerLogRequest
    ) -> pb.ReopenContainerLogResponse:
        """Reopen a container's log file after it was rotated."""
        self._get_container(request.container_id).reopen_log()
        return pb.ReopenContainerLogResponse()

    async def ExecSync(self, request: pb.ExecSyncRequest) -> pb.ExecSyncResponse:
        """Run a command in a container."""
        container = self._get_running_container(request.container_id)
        code, output = await self._runtime.run_command(container, request.cmd, request.timeout)
        return pb.ExecSyncResponse(stdout=output["stdout"], stderr=output["stderr"], exit_code=code)

    async def Exec(self, request: pb.ExecRequest) -> pb.StreamResponse:
        """Return a streaming URL that runs a command in a container."""
        self._get_running_container(request.container_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def Attach(self, request: pb.AttachRequest) -> pb.StreamResponse:
        """Return a streaming URL that attaches to a container."""
        self._get_running_container(request.container_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def PortForward(self, request: pb.PortForwardRequest) -> pb.StreamResponse:
        """Return a streaming URL that forwards ports of a sandbox."""
        self._get_sandbox(request.pod_sandbox_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def ContainerStats(self, request: pb.ContainerStatsRequest) -> pb.ContainerStatsResponse:
        """Return the resource usage of a container."""
        container = self._get_container(request.container_id)
        return pb.ContainerStatsResponse(stats=statuses.container_stats(container))

    async def ListContainerStats(
        self, request: pb.ListContainerStatsRequest
    ) -> pb.ListContainerStatsResponse:
        """Return the resource usage of running containers."""
        selector = request.filter
        containers = self._matching_containers(
            selector.id, selector.pod_sandbox_id, selector.label_selector
        )
        running = [container for container in containers if container.state == pb.CONTAINER_RUNNING]
        return pb.ListContainerStatsResponse(stats=map(statuses.container_stats, running))

    async def GetContainerEvents(
        self, _: pb.GetEventsRequest
    ) -> AsyncIterator[pb.ContainerEventResponse]:
        """Stream container events."""
        async for event in self._runtime.events.follow():
            yield event

    def _matching_containers(
        self, container_id: str, sandbox_id: str, labels: Mapping[str, str]
    ) -> list[SimulatedContainer]:
        return [
            container
            for container in self._runtime.containers.values()
            if container.id.startswith(container_id)
            and container.sandbox.id.startswith(sandbox_id)
            and _has_labels(container.config.labels, labels)
        ]

    def _get_sandbox(self, sandbox_id: str) -> SimulatedSandbox:
        try:
            return self._runtime.sandboxes[sandbox_id]
        except KeyError:
            raise NotFound(f'could not find sandbox "{sandbox_id}": not found') from None

    def _get_container(self, container_id: str) -> SimulatedContainer:
        try:
            return self._runtime.containers[container_id]
        except KeyError:
            raise NotFound(f'could not find container "{container_id}": not found') from None

    def _get_running_container(self, container_id: str) -> SimulatedContainer:
        container = self._get_container(container_id)
        if container.state != pb.CONTAINER_RUNNING:
            raise Unavailable(f"container {container_id} is not running")
        return container


def _has_labels(labels: Mapping[str, str], selector: Mapping[str, str]) -> bool:
    return all(labels.get(name) == value for name, value in selector.items())
