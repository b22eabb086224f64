"""Simulates in-place pod resize, without delay. Allocations are stored only in pod statuses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.agent.node_state.admission import pod_requests_with_pod_count
from decube.agent.node_state.resize import (
    PodResizeState,
    PodWithAllocatedRequests,
    pod_status_with_resize_state,
)
from decube.kube.pods import init_and_regular_containers
from decube.kube.resize import (
    RESIZABLE_RESOURCES,
    may_pod_have_been_resized,
    needs_restart_for_resize,
    pod_with_resources,
    resources_by_container,
)
from decube.kube.resource_lists import parse_resources, resource_list_to_integers

if TYPE_CHECKING:
    from decube.kube.api import ContainerStatus, Pod, PodStatus
    from decube.kube.resize import PodResources

_STATUS_LISTS: Final = ("initContainerStatuses", "containerStatuses")
_POD_LEVEL_FIELDS: Final = ("allocatedResources", "resources")


def pod_with_allocated_requests(pod: Pod) -> PodWithAllocatedRequests:
    """Return a pod with the requests that its status reports as allocated."""
    requests = pod_requests_with_pod_count(pod)
    if _may_have_pending_resize(pod):
        allocated = parse_resources(pod["status"].get("allocatedResources"))
        requests = dict.fromkeys(requests, 0) | resource_list_to_integers(allocated)
    return PodWithAllocatedRequests(pod, requests)


def does_resize_increase_requests(pod: Pod) -> bool:
    """Return whether a resize asks for more of a resource than the pod has been allocated."""
    if not _may_have_pending_resize(pod):
        return False
    desired, allocated = (
        pod_requests_with_pod_count(pod),
        pod_with_allocated_requests(pod).requests,
    )
    return any(desired.get(name, 0) > allocated.get(name, 0) for name in RESIZABLE_RESOURCES)


def pod_status_after_resize_attempt(
    pod: Pod, status: PodStatus, deferral: str, now: str
) -> PodStatus:
    """Return a pod's status with the resized resources, or the old ones if resize is deferred."""
    if not _may_have_pending_resize(pod):
        return pod_status_with_resize_state(status, PodResizeState(pod, pod), now)
    old, new = _resources_from_pod_status(pod), resources_by_container(pod)
    if deferral:
        kept = pod_with_resources(pod, old)
        totals = {name: value for name, value in pod["status"].items() if name in _POD_LEVEL_FIELDS}
        deferred = pod_status_with_resize_state(status, PodResizeState(kept, kept, deferral), now)
        return deferred | cast("PodStatus", totals)
    containers = init_and_regular_containers(pod["spec"])
    names = {item["name"] for item in containers if needs_restart_for_resize(item, old, new)}
    status = status.copy()
    for field in _STATUS_LISTS:
        if field in status:
            status[field] = [
                _container_status_after_restart(item, now) if item["name"] in names else item
                for item in status[field]
            ]
    return pod_status_with_resize_state(status, PodResizeState(pod, pod), now)


def _may_have_pending_resize(pod: Pod) -> bool:
    """Return whether a pod may be awaiting an in-place resize.

    That is possible only if its spec has been updated and it has `status.resources`.
    """
    generation = pod["metadata"].get("generation", 0)
    return may_pod_have_been_resized(generation) and "resources" in pod.get("status", {})


def _resources_from_pod_status(pod: Pod) -> PodResources:
    """Return the resources of a pod's containers as its status reports them."""
    status = pod["status"]
    statuses = (*status.get("initContainerStatuses", ()), *status["containerStatuses"])
    reported = {item["name"]: item["resources"] for item in statuses if "resources" in item}
    return resources_by_container(pod) | reported


def _container_status_after_restart(status: ContainerStatus, now: str) -> ContainerStatus:
    if "running" not in status["state"]:
        return status
    restarts = status["restartCount"] + 1
    return {**status, "state": {"running": {"startedAt": now}}, "restartCount": restarts}
