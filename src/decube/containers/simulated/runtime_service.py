"""The runtime service of a simulated runtime: pods and containers in memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.containers.simulated import statuses
from decube.kit.errors import NotFound, Unavailable
from decube.kit.version import product_version
from decube.pb.cri import runtime_pb2 as pb
from decube.pb.cri.runtime_pb2_grpc import RuntimeServiceServicer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    import grpc

    from decube.containers.simulated.containers import SimulatedContainer, SimulatedPod
    from decube.containers.simulated.runtime import Machine
    from decube.containers.simulated.streaming import StreamingServer

    _Context = grpc.aio.ServicerContext[object, object]

_API: Final = "v1"


class RuntimeService(RuntimeServiceServicer):
    """Answers for a machine."""

    def __init__(self, machine: Machine, streaming: StreamingServer) -> None:
        self._machine = machine
        self._streaming = streaming

    async def Version(self, _: pb.VersionRequest, __: _Context) -> pb.VersionResponse:
        """Return name and version."""
        return pb.VersionResponse(
            version=_API,
            runtime_name="decube-simulated",
            runtime_version=product_version(),
            runtime_api_version=_API,
        )

    async def Status(self, _: pb.StatusRequest, __: _Context) -> pb.StatusResponse:
        """Return whether pods can start."""
        problem = self._machine.network_problem()
        network = pb.RuntimeCondition(type="NetworkReady", status=not problem, message=problem)
        ready = pb.RuntimeCondition(type="RuntimeReady", status=True)
        return pb.StatusResponse(status=pb.RuntimeStatus(conditions=[ready, network]))

    async def RunPodSandbox(
        self, request: pb.RunPodSandboxRequest, _: _Context
    ) -> pb.RunPodSandboxResponse:
        """Start a pod."""
        pod = await self._machine.run_pod(request.config, request.runtime_handler)
        return pb.RunPodSandboxResponse(pod_sandbox_id=pod.id)

    async def StopPodSandbox(
        self, request: pb.StopPodSandboxRequest, _: _Context
    ) -> pb.StopPodSandboxResponse:
        """Stop a pod, if it is there."""
        if pod := self._machine.pods.get(request.pod_sandbox_id):
            await self._machine.stop_pod(pod)
        return pb.StopPodSandboxResponse()

    async def RemovePodSandbox(
        self, request: pb.RemovePodSandboxRequest, _: _Context
    ) -> pb.RemovePodSandboxResponse:
        """Remove a pod, if it is there."""
        if pod := self._machine.pods.get(request.pod_sandbox_id):
            await self._machine.remove_pod(pod)
        return pb.RemovePodSandboxResponse()

    async def PodSandboxStatus(
        self, request: pb.PodSandboxStatusRequest, _: _Context
    ) -> pb.PodSandboxStatusResponse:
        """Return the state of a pod."""
        pod = self._pod(request.pod_sandbox_id)
        return pb.PodSandboxStatusResponse(status=statuses.pod_status(pod))

    async def ListPodSandbox(
        self, request: pb.ListPodSandboxRequest, _: _Context
    ) -> pb.ListPodSandboxResponse:
        """Return the pods that a filter accepts."""
        wanted = request.filter
        found = [
            statuses.pod_summary(pod)
            for pod in self._machine.pods.values()
            if pod.id.startswith(wanted.id)
            and _has_labels(pod.config.labels, wanted.label_selector)
            and (not wanted.HasField("state") or wanted.state.state == statuses.state_of(pod))
        ]
        return pb.ListPodSandboxResponse(items=found)

    async def CreateContainer(
        self, request: pb.CreateContainerRequest, _: _Context
    ) -> pb.CreateContainerResponse:
        """Create a container in a pod."""
        pod = self._pod(request.pod_sandbox_id)
        return pb.CreateContainerResponse(container_id=self._machine.create(pod, request.config).id)

    async def StartContainer(
        self, request: pb.StartContainerRequest, _: _Context
    ) -> pb.StartContainerResponse:
        """Start a container."""
        await self._machine.start(self._container(request.container_id))
        return pb.StartContainerResponse()

    async def StopContainer(
        self, request: pb.StopContainerRequest, _: _Context
    ) -> pb.StopContainerResponse:
        """Stop a container, if it is there."""
        if container := self._machine.containers.get(request.container_id):
            await container.stop(request.timeout)
        return pb.StopContainerResponse()

    async def RemoveContainer(
        self, request: pb.RemoveContainerRequest, _: _Context
    ) -> pb.RemoveContainerResponse:
        """Remove a container, if it is there."""
        if container := self._machine.containers.get(request.container_id):
            await self._machine.remove(container)
        return pb.RemoveContainerResponse()

    async def ListContainers(
        self, request: pb.ListContainersRequest, _: _Context
    ) -> pb.ListContainersResponse:
        """Return the containers that a filter accepts."""
        wanted = request.filter
        found = [
            statuses.container_summary(one)
            for one in self._matching(wanted.id, wanted.pod_sandbox_id, wanted.label_selector)
            if not wanted.HasField("state") or wanted.state.state == one.state
        ]
        return pb.ListContainersResponse(containers=found)

    async def ContainerStatus(
        self, request: pb.ContainerStatusRequest, _: _Context
    ) -> pb.ContainerStatusResponse:
        """Return the state of a container."""
        container = self._container(request.container_id)
        return pb.ContainerStatusResponse(status=statuses.container_status(container))

    async def ReopenContainerLog(
        self, request: pb.ReopenContainerLogRequest, _: _Context
    ) -> pb.ReopenContainerLogResponse:
        """Let a container write to a new log file."""
        self._container(request.container_id).reopen_log()
        return pb.ReopenContainerLogResponse()

    async def ExecSync(self, request: pb.ExecSyncRequest, _: _Context) -> pb.ExecSyncResponse:
        """Run a command in a container."""
        container = self._running(request.container_id)
        code, output = await self._machine.run_command(container, request.cmd, request.timeout)
        return pb.ExecSyncResponse(stdout=output["stdout"], stderr=output["stderr"], exit_code=code)

    async def Exec(self, request: pb.ExecRequest, _: _Context) -> pb.StreamResponse:
        """Return the address at which a command starts."""
        self._running(request.container_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def Attach(self, request: pb.AttachRequest, _: _Context) -> pb.StreamResponse:
        """Return an address with the streams of a container."""
        self._running(request.container_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def PortForward(self, request: pb.PortForwardRequest, _: _Context) -> pb.StreamResponse:
        """Return an address with the ports of a pod."""
        self._pod(request.pod_sandbox_id)
        return pb.StreamResponse(url=self._streaming.offer(request))

    async def ContainerStats(
        self, request: pb.ContainerStatsRequest, _: _Context
    ) -> pb.ContainerStatsResponse:
        """Return what a container uses."""
        container = self._container(request.container_id)
        return pb.ContainerStatsResponse(stats=statuses.container_stats(container))

    async def ListContainerStats(
        self, request: pb.ListContainerStatsRequest, _: _Context
    ) -> pb.ListContainerStatsResponse:
        """Return what running containers use."""
        wanted = request.filter
        found = self._matching(wanted.id, wanted.pod_sandbox_id, wanted.label_selector)
        running = [one for one in found if one.state == pb.CONTAINER_RUNNING]
        return pb.ListContainerStatsResponse(stats=map(statuses.container_stats, running))

    async def GetContainerEvents(
        self, _: pb.GetEventsRequest, __: _Context
    ) -> AsyncIterator[pb.ContainerEventResponse]:
        """Report changes of containers."""
        async for event in self._machine.events.follow():
            yield event

    def _matching(
        self, container_id: str, pod_id: str, labels: Mapping[str, str]
    ) -> list[SimulatedContainer]:
        return [
            one
            for one in self._machine.containers.values()
            if one.id.startswith(container_id)
            and one.pod.id.startswith(pod_id)
            and _has_labels(one.config.labels, labels)
        ]

    def _pod(self, pod_id: str) -> SimulatedPod:
        try:
            return self._machine.pods[pod_id]
        except KeyError:
            raise NotFound(f'could not find sandbox "{pod_id}": not found') from None

    def _container(self, container_id: str) -> SimulatedContainer:
        try:
            return self._machine.containers[container_id]
        except KeyError:
            raise NotFound(f'could not find container "{container_id}": not found') from None

    def _running(self, container_id: str) -> SimulatedContainer:
        container = self._container(container_id)
        if container.state != pb.CONTAINER_RUNNING:
            raise Unavailable(f"container {container_id} is not running")
        return container


def _has_labels(labels: Mapping[str, str], wanted: Mapping[str, str]) -> bool:
    return all(labels.get(name) == value for name, value in wanted.items())
