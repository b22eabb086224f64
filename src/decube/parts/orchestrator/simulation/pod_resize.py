"""Resizes simulated pods at once. A pod's status is the only record of its allocation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.pods import init_and_regular_containers
from decube.parts.orchestrator.model.resize import (
    RESIZABLE_RESOURCES,
    may_have_been_resized,
    needs_restart_for_resize,
    resources_of,
    with_resources,
)
from decube.parts.orchestrator.model.resource_lists import (
    parse_resources,
    resource_quantities_as_integers,
)
from decube.parts.orchestrator.node_state.admission import admission_requests
from decube.parts.orchestrator.node_state.resize import (
    PodAllocation,
    ResizeState,
    with_resize_status,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import ContainerStatus, Pod, PodStatus
    from decube.parts.orchestrator.model.resize import PodResources

_STATUS_LISTS: Final = ("initContainerStatuses", "containerStatuses")
_POD_LEVEL_FIELDS: Final = ("allocatedResources", "resources")


def reported_allocation(pod: Pod) -> PodAllocation:
    """Return a pod with the requests that its status reports as allocated."""
    requests = admission_requests(pod)
    if _is_resizable(pod):
        allocated = parse_resources(pod["status"].get("allocatedResources"))
        requests = dict.fromkeys(requests, 0) | resource_quantities_as_integers(allocated)
    return PodAllocation(pod, requests)


def has_growing_requests(pod: Pod) -> bool:
    """Return whether a resize asks for more of a resource than the pod has been allocated."""
    if not _is_resizable(pod):
        return False
    desired, allocated = admission_requests(pod), reported_allocation(pod).requests
    return any(desired.get(name, 0) > allocated.get(name, 0) for name in RESIZABLE_RESOURCES)


def resized_pod_status(pod: Pod, status: PodStatus, deferral: str, now: str) -> PodStatus:
    """Return a pod's status with the resized resources, or the old ones if resize is deferred."""
    if not _is_resizable(pod):
        return with_resize_status(status, ResizeState(pod, pod), now)
    old, new = _reported_resources(pod), resources_of(pod)
    if deferral:
        kept = with_resources(pod, old)
        totals = {name: value for name, value in pod["status"].items() if name in _POD_LEVEL_FIELDS}
        deferred = with_resize_status(status, ResizeState(kept, kept, deferral), now)
        return deferred | cast("PodStatus", totals)
    containers = init_and_regular_containers(pod["spec"])
    names = {item["name"] for item in containers if needs_restart_for_resize(item, old, new)}
    status = status.copy()
    for field in _STATUS_LISTS:
        if field in status:
            status[field] = [
                _restart_container(item, now) if item["name"] in names else item
                for item in status[field]
            ]
    return with_resize_status(status, ResizeState(pod, pod), now)


def _is_resizable(pod: Pod) -> bool:
    """Return whether a pod has an allocation, and its spec may have changed since."""
    generation = pod["metadata"].get("generation", 0)
    return may_have_been_resized(generation) and "resources" in pod.get("status", {})


def _reported_resources(pod: Pod) -> PodResources:
    """Return the resources of a pod's containers as its status reports them."""
    status = pod["status"]
    statuses = (*status.get("initContainerStatuses", ()), *status["containerStatuses"])
    reported = {item["name"]: item["resources"] for item in statuses if "resources" in item}
    return resources_of(pod) | reported


def _restart_container(status: ContainerStatus, now: str) -> ContainerStatus:
    if "running" not in status["state"]:
        return status
    restarts = status["restartCount"] + 1
    return {**status, "state": {"running": {"startedAt": now}}, "restartCount": restarts}
