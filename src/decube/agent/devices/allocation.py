"""Chooses the devices of device plugins for the containers of a pod.

A pod gets them before each of its sandboxes, when none of its containers runs, and keeps them until
it has ended. For a new sandbox, as after a reboot, it gets its old devices if they are healthy.

An init container has exited before the next container starts, so they can have the same device. A
pod thus needs as many devices as the scheduler has counted:

    init (2), sidecar (1), main (2)     init: a b    sidecar: a    main: b c
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.devices.checkpoint import ContainerAllocation
from decube.agent.node_state.admission import resources_served_by_claim
from decube.cri.types import Mount
from decube.kit.errors import DecubeError, Internal, Unavailable
from decube.kube.metadata import key_of, uid_of
from decube.kube.pods import init_and_regular_containers, is_sidecar
from decube.kube.resource_lists import parse_resources, resource_list_to_integers
from decube.pb.devices import plugin_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.agent.devices.checkpoint import DeviceCheckpoints
    from decube.agent.devices.plugins import DevicePlugin, DevicePluginRegistry
    from decube.kube.api import Container, Pod

_CALL_S_MAX: Final = 30.0


class DeviceAllocator:
    """Gives each device to one pod at a time."""

    def __init__(self, plugins: DevicePluginRegistry, checkpoints: DeviceCheckpoints) -> None:
        self._plugins = plugins
        self._checkpoints = checkpoints
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        """By resource, from the choice of free devices until they are in the checkpoint."""

    async def allocate(self, pod: Pod) -> None:
        """Allocate all devices of a pod, and checkpoint them. Raises `DecubeError`."""
        uid = uid_of(pod)
        for resource in sorted(requested_resources(pod, self._plugins.resources())):
            async with self._locks[resource]:
                self._checkpoints.require_readable(uid)
                allocations = await self._allocate_resource(pod, resource)
                old = self._checkpoints.get(uid)
                others = [item for item in old.allocations if item.resource != resource]
                name, complete = "/".join(key_of(pod)), (*others, *allocations)
                record = msgspec.structs.replace(old, name=name, allocations=complete)
                self._checkpoints.write(uid, record)

    async def call_pre_start(self, allocation: ContainerAllocation) -> None:
        """Let the plugin prepare devices for a start, if it asks for that. Raises `DecubeError`."""
        if not allocation.needs_pre_start:
            return
        plugin = self._plugins.get(allocation.resource)
        request = pb.PreStartContainerRequest(device_ids=allocation.device_ids)
        try:
            await plugin.client.call(request, pb.PreStartContainerResponse, _CALL_S_MAX)
        except DecubeError as error:
            raise _plugin_error(allocation.resource, "PreStartContainer", error) from error

    async def _allocate_resource(self, pod: Pod, resource: str) -> list[ContainerAllocation]:
        plugin, uid = self._plugins.get(resource), uid_of(pod)
        taken = {
            device_id
            for other, record in self._checkpoints.pods.items()
            for item in record.allocations
            if other != uid and item.resource == resource
            for device_id in item.device_ids
        }
        previous = {
            item.container: set(item.device_ids)
            for item in self._checkpoints.get(uid).allocations
            if item.resource == resource
        }
        free, reusable = plugin.healthy_ids() - taken, set[str]()
        init_names = {
            item["name"] for item in pod["spec"].get("initContainers", ()) if not is_sidecar(item)
        }
        chosen: dict[str, list[str]] = {}
        for container in init_and_regular_containers(pod["spec"]):
            name, count = container["name"], _requested_counts(container).get(resource, 0)
            if not count:
                continue
            if len(free | reusable) < count:
                raise _shortage_error(resource, name, plugin, taken)
            kept = previous.get(name, set()) & (free | reusable)
            required = [*sorted(reusable, key=lambda id_: (id_ not in kept, id_))]
            required = [*required, *sorted(kept - reusable)][:count]
            ids = await _choose_devices(plugin, resource, required, free, count)
            chosen[name], free = ids, free - set(ids)
            reusable = reusable | set(ids) if name in init_names else reusable - set(ids)
        return [await _call_allocate(plugin, resource, name, chosen[name]) for name in chosen]


def requested_resources(pod: Pod, resources: Collection[str]) -> set[str]:
    """Return those of the resources of which a pod needs devices from a plugin."""
    if not resources:
        return set()
    return {
        name
        for container in init_and_regular_containers(pod["spec"])
        for name, count in _requested_counts(container).items()
        if count and name in resources
    } - resources_served_by_claim(pod)


def _requested_counts(container: Container) -> dict[str, int]:
    return resource_list_to_integers(parse_resources(container.get("resources", {}).get("limits")))


async def _choose_devices(
    plugin: DevicePlugin, resource: str, required: list[str], free: set[str], count: int
) -> list[str]:
    """Return `required` and as many free devices as are missing, first those the plugin prefers."""
    preferred: list[str] = []
    if len(required) < count and plugin.options.get_preferred_allocation_available:
        request = pb.PreferredAllocationRequest()
        request.container_requests.add(
            available_device_ids=sorted(free.union(required)),
            must_include_device_ids=required,
            allocation_size=count,
        )
        try:
            response = await plugin.client.call(
                request, pb.PreferredAllocationResponse, _CALL_S_MAX
            )
        except DecubeError as error:
            raise _plugin_error(resource, "GetPreferredAllocation", error) from error
        named = (name for item in response.container_responses[:1] for name in item.device_ids)
        preferred = [name for name in named if name in free]
    return list(dict.fromkeys((*required, *preferred, *sorted(free))))[:count]


async def _call_allocate(
    plugin: DevicePlugin, resource: str, container: str, device_ids: list[str]
) -> ContainerAllocation:
    request = pb.AllocateRequest()
    request.container_requests.add(device_ids=device_ids)
    try:
        responses = await plugin.client.call(request, pb.AllocateResponse, _CALL_S_MAX)
    except DecubeError as error:
        raise _plugin_error(resource, "Allocate", error) from error
    if not responses.container_responses:
        raise Internal(f"the device plugin of {resource} has sent an empty response to Allocate")
    response = responses.container_responses[0]
    mounts = (
        Mount(path=mount.container_path, source=mount.host_path, is_read_only=mount.read_only)
        for mount in response.mounts
    )
    nodes = (
        Mount(
            path=node.container_path,
            source=node.host_path,
            is_device=True,
            device_permissions=node.permissions,
        )
        for node in response.devices
    )
    return ContainerAllocation(
        container=container,
        resource=resource,
        device_ids=tuple(device_ids),
        environment=dict(response.envs),
        mounts=(*mounts, *nodes),
        annotations=dict(response.annotations),
        cdi_names=tuple(device.name for device in response.cdi_devices),
        needs_pre_start=plugin.options.pre_start_required,
    )


def _shortage_error(
    resource: str, container: str, plugin: DevicePlugin, taken: set[str]
) -> Unavailable:
    total, healthy = len(plugin.devices or ()), plugin.healthy_ids()
    return Unavailable(
        f"too few devices of {resource} are free for the container {container}: the node has "
        f"{total}, of which {total - len(healthy)} are unhealthy and other pods have "
        f"{len(healthy & taken)}"
    )


def _plugin_error(resource: str, method: str, error: DecubeError) -> Internal:
    return Internal(f"{method} of the device plugin of {resource} has failed: {error.message}")
