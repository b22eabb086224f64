"""Admits in-place resizes on a node and reports them, for agents and simulated nodes alike."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.node_state.admission import InsufficientResource, pod_requests_with_pod_count
from decube.kube.conditions import find_condition, with_condition, without_condition
from decube.kube.metadata import is_terminating, uid_of
from decube.kube.pods import TERMINAL_PHASES
from decube.kube.resize import RESIZABLE_RESOURCES, resources_by_container
from decube.kube.resource_lists import (
    format_resources,
    parse_resources,
    pod_cgroup_limits,
    pod_requests,
    resource_list_to_integers,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kube.api import ContainerStatus, Pod, PodCondition, PodStatus
    from decube.kube.resize import PodResources

_PENDING: Final = "PodResizePending"
_IN_PROGRESS: Final = "PodResizeInProgress"


class PodWithAllocatedRequests(NamedTuple):
    """A pod, whose spec has the desired resources, and the requests the kubelet has allocated."""

    pod: Pod
    requests: Mapping[str, int]


class PodResizeState(NamedTuple):
    """The progress of an in-place pod resize on a node.

    `allocated` and `actuated` are copies of the pod with its allocated and its actuated resources.
    `deferral` is why the desired resources are not allocated yet. `progress` is the generation that
    is being actuated, and the error if that fails.
    """

    allocated: Pod
    actuated: Pod
    deferral: str = ""
    progress: tuple[int, str] | None = None


def resize_deferral_reason(
    pod: Pod, allocations: Collection[PodWithAllocatedRequests], allocatable: Mapping[str, str]
) -> str:
    """Return why a pod's in-place resize does not fit on its node now, or "" if it fits.

    `allocations` has all active pods of the node. As in `retryPendingResizes`, pending resizes get
    the free capacity in order: by priority, then `Guaranteed` pods first, then by waiting time.
    """
    capacities = resource_list_to_integers(parse_resources(allocatable))
    used: Counter[str] = Counter()
    for allocation in allocations:
        used.update(allocation.requests)
    for candidate, allocated in sorted(allocations, key=_pending_resize_sort_key):
        desired = pod_requests_with_pod_count(candidate)
        growth = Counter({name: desired.get(name, 0) for name in RESIZABLE_RESOURCES})
        growth -= Counter(allocated)
        shortages = (
            InsufficientResource(
                name, desired[name], used[name] - allocated.get(name, 0), capacities[name]
            )
            for name in growth
            if name in capacities and used[name] + growth[name] > capacities[name]
        )
        shortage = next(shortages, None)
        if uid_of(candidate) == uid_of(pod):
            return "" if shortage is None else shortage.message
        if shortage is None and not is_terminating(candidate):
            used += growth
    return ""


def _pending_resize_sort_key(
    allocation: PodWithAllocatedRequests,
) -> tuple[int, bool, bool, str, str]:
    pod = allocation.pod
    status = pod.get("status", {})
    since = find_condition(status.get("conditions"), _PENDING).get("lastTransitionTime") or ""
    is_guaranteed = status.get("qosClass") == "Guaranteed"
    return -pod["spec"].get("priority", 0), not is_guaranteed, not since, since, uid_of(pod)


def pod_status_with_resize_state(status: PodStatus, resize: PodResizeState, now: str) -> PodStatus:
    """Return a pod's status with its allocated and actuated resources, and resize conditions."""
    status, spec = status.copy(), resize.actuated["spec"]
    allocated, actuated = (
        resources_by_container(resize.allocated),
        resources_by_container(resize.actuated),
    )
    for field in ("initContainerStatuses", "containerStatuses"):
        if field in status:
            status[field] = [
                _container_status_with_resources(item, allocated, actuated)
                for item in status[field]
            ]
    if requests := pod_requests(resize.allocated["spec"]):
        status["allocatedResources"] = format_resources(requests)
    status["resources"] = {}
    if requests := pod_requests(spec):
        status["resources"]["requests"] = format_resources(requests)
    if limits := pod_cgroup_limits(spec):
        status["resources"]["limits"] = format_resources(limits)
    active = {} if status["phase"] in TERMINAL_PHASES else _resize_conditions(status, resize)
    for name in (_PENDING, _IN_PROGRESS):
        if name in active:
            common: PodCondition = {"type": name, "status": "True", "lastTransitionTime": now}
            status["conditions"] = with_condition(status["conditions"], common | active[name])
        else:
            status["conditions"] = without_condition(status["conditions"], name)
    return status


def _container_status_with_resources(
    status: ContainerStatus, allocated: PodResources, actuated: PodResources
) -> ContainerStatus:
    if "waiting" in status["state"] and not status.get("lastState"):
        return status  # The container has not been created yet.
    name, status = status["name"], status.copy()
    status["resources"] = actuated[name]
    if requests := allocated[name].get("requests"):
        status["allocatedResources"] = requests
    return status


def _resize_conditions(status: PodStatus, resize: PodResizeState) -> dict[str, PodCondition]:
    """Return the conditions `PodResizePending` and `PodResizeInProgress`, if true, by type."""
    conditions: dict[str, PodCondition] = {}
    if resize.deferral:
        conditions[_PENDING] = {
            "reason": "Deferred",
            "message": resize.deferral,
            "observedGeneration": status["observedGeneration"],
        }
    if resize.progress is not None:
        generation, error = resize.progress
        conditions[_IN_PROGRESS] = {"observedGeneration": generation}
        if error:
            conditions[_IN_PROGRESS] |= {"reason": "Error", "message": error}
    return conditions
