"""The resources of a pod that an in-place resize changes, and what such a change requires.

A pod has three versions of them: the desired ones in its spec, those that its node has allocated,
and the actuated ones, with which its containers run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import ResourceRequirements
from decube.kube.pods import init_and_regular_containers
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import (
    CPU,
    MEMORY,
    ResourceList,
    max_resource_list,
    parse_resources,
    pod_limits,
    pod_requests,
)

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod

PodResources = dict[str, ResourceRequirements]
"""The `resources` of containers by their names, and `spec.resources` as `POD_LEVEL`."""
POD_LEVEL: Final = ""
RESIZE_SUBRESOURCE: Final = "resize"
RESIZABLE_RESOURCES: Final = (CPU, MEMORY)


def resources_by_container(pod: Pod) -> PodResources:
    """Return a pod's requests and limits by container name, and the pod-level ones."""
    spec = pod["spec"]
    containers = init_and_regular_containers(spec)
    of_containers = {container["name"]: container.get("resources", {}) for container in containers}
    return {POD_LEVEL: spec.get("resources", {}), **of_containers}


def pod_with_resources(pod: Pod, resources: PodResources) -> Pod:
    """Return a pod with some of its resources replaced, like `UpdatePodFromAllocation`."""
    if resources.items() <= resources_by_container(pod).items():
        return pod

    def resize(container: Container) -> Container:
        name = container["name"]
        return {**container, "resources": resources[name]} if name in resources else container

    spec = pod["spec"].copy()
    spec["containers"] = list(map(resize, spec["containers"]))
    if "initContainers" in spec:
        spec["initContainers"] = list(map(resize, spec["initContainers"]))
    if POD_LEVEL in resources:
        spec["resources"] = resources[POD_LEVEL]
    return {**pod, "spec": spec}


def may_pod_have_been_resized(generation: int) -> bool:
    """Return whether a pod's `metadata.generation` is above 1, which any resize causes."""
    return generation > 1


def resize_aware_requests_and_limits(pod: Pod) -> tuple[ResourceList, ResourceList]:
    """Return a pod's requests and limits, each the maximum of the values in spec and status.

    A pod that shrinks frees nothing until its node has resized it. Like `UseStatusResources`.
    """
    requests, limits = pod_requests(pod["spec"]), pod_limits(pod["spec"])
    if not may_pod_have_been_resized(pod["metadata"].get("generation", 0)):
        return requests, limits
    status = pod.get("status", {})
    actuated = status.get("resources", {})
    for reported in (status.get("allocatedResources"), actuated.get("requests")):
        requests = max_resource_list(requests, parse_resources(reported))
    return requests, max_resource_list(limits, parse_resources(actuated.get("limits")))


def resized_resource_names(container_name: str, old: PodResources, new: PodResources) -> list[str]:
    """Return which of `cpu` and `memory` an in-place resize changes for a container.

    A pod-level limit counts for a container that has none of its own.
    """

    def request_and_limit(resources: PodResources, name: str) -> tuple[int, int]:
        own = resources[container_name]
        limits = resources[POD_LEVEL].get("limits", {}) | own.get("limits", {})
        request, limit = own.get("requests", {}).get(name, "0"), limits.get(name, "0")
        return parse_quantity(request).nano, parse_quantity(limit).nano

    return [
        name
        for name in RESIZABLE_RESOURCES
        if request_and_limit(old, name) != request_and_limit(new, name)
    ]


def needs_restart_for_resize(container: Container, old: PodResources, new: PodResources) -> bool:
    """Return whether a container's `resizePolicy` demands a restart for a resize."""
    resized = resized_resource_names(container["name"], old, new)
    return any(
        policy["resourceName"] in resized and policy["restartPolicy"] == "RestartContainer"
        for policy in container.get("resizePolicy", ())
    )
