"""The kubelet's pod resources API, from which exporters of metrics learn which pod has a device."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import NotFound
from decube.kit.grpc.unary_server import serve_unary_calls
from decube.kube.metadata import key_of, name_of, namespace_of
from decube.kube.pods import regular_and_sidecar_containers
from decube.pb.devices import pod_resources_pb2 as pb

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable, Iterator

    from decube.agent.devices.manager import DeviceManager
    from decube.kube.api import Container, Pod


class PodResourcesService:
    """Serves `v1.PodResourcesLister`."""

    def __init__(self, devices: DeviceManager, list_pods: Callable[[], list[Pod]]) -> None:
        self._devices = devices
        self._list_pods = list_pods

    async def serve(self, listener: socket.socket) -> None:
        """Serve calls until cancelled."""
        await serve_unary_calls(
            listener,
            {
                "/v1.PodResourcesLister/List": self._list,
                "/v1.PodResourcesLister/Get": self._get,
                "/v1.PodResourcesLister/GetAllocatableResources": self._get_allocatable,
                "/v1alpha1.PodResourcesLister/List": self._list,  # Its fields are a subset.
            },
        )

    async def _list(self, _: bytes) -> pb.ListPodResourcesResponse:
        return pb.ListPodResourcesResponse(pod_resources=map(self._pod, self._list_pods()))

    async def _get(self, encoded: bytes) -> pb.GetPodResourcesResponse:
        request = pb.GetPodResourcesRequest.FromString(encoded)
        for pod in self._list_pods():
            if key_of(pod) == (request.pod_namespace, request.pod_name):
                return pb.GetPodResourcesResponse(pod_resources=self._pod(pod))
        raise NotFound(f"the pod {request.pod_namespace}/{request.pod_name} is not on this node")

    async def _get_allocatable(self, _: bytes) -> pb.AllocatableResourcesResponse:
        response, plugins = pb.AllocatableResourcesResponse(), self._devices.plugins
        for resource in plugins.resources():
            if plugin := plugins.find(resource):
                response.devices.extend(self._describe(resource, sorted(plugin.healthy_ids())))
        return response

    def _pod(self, pod: Pod) -> pb.PodResources:
        containers = (
            self._container(pod, item) for item in regular_and_sidecar_containers(pod["spec"])
        )
        return pb.PodResources(
            name=name_of(pod), namespace=namespace_of(pod), containers=containers
        )

    def _container(self, pod: Pod, container: Container) -> pb.ContainerResources:
        message = pb.ContainerResources(name=container["name"])
        for allocation in self._devices.allocations_of(pod, container):
            message.devices.extend(self._describe(allocation.resource, allocation.device_ids))
        for _, name, devices in self._devices.claimed_devices_of(pod, container):
            claim = message.dynamic_resources.add(
                claim_name=name, claim_namespace=namespace_of(pod)
            )
            for device in devices:
                claim.claim_resources.add(
                    cdi_devices=[pb.CDIDevice(name=cdi_name) for cdi_name in device.cdi_names],
                    driver_name=device.driver,
                    pool_name=device.pool,
                    device_name=device.name,
                    share_id=device.share_id,
                )
        return message

    def _describe(self, resource: str, device_ids: Iterable[str]) -> Iterator[pb.ContainerDevices]:
        plugin = self._devices.plugins.find(resource)
        listed = (plugin.devices if plugin else None) or {}
        for device_id in device_ids:
            message = pb.ContainerDevices(resource_name=resource, device_ids=[device_id])
            for node in listed[device_id].topology.nodes if device_id in listed else ():
                message.topology.nodes.add(id=node.id)
            yield message
