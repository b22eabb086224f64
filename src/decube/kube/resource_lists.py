"""Arithmetic on `ResourceList`s, and the requests, limits and QoS class of a pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.pods import init_and_regular_containers, is_sidecar
from decube.kube.quantities import Quantity, parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.api import Container, PodSpec, ResourceRequirements

ResourceList = dict[str, Quantity]
"""Parsed quantities by resource name."""
CPU: Final = "cpu"
MEMORY: Final = "memory"
HUGE_PAGES_PREFIX: Final = "hugepages-"
"""The start of the name of a resource such as `hugepages-2Mi`."""
POD_COUNT: Final = "pods"
"""The resource in `status.allocatable` of which every pod uses one."""
OBJECT_COUNT: Final = "decube.io/objects"
OBJECT_BYTES: Final = "decube.io/object-bytes"
"""The resources of a quota for the stored objects of all kinds."""
_ZERO: Final = Quantity(0)


def size_in_kib(size_bytes: int) -> int:
    """Return the size with which an object counts for `OBJECT_BYTES`: rounded up to KiB."""
    return -(-size_bytes // 1024)


def is_native_resource(name: str) -> bool:
    """Return whether Kubernetes itself defines a resource, like `IsNativeResource`."""
    return "/" not in name or "kubernetes.io/" in name


def parse_resources(quantities: Mapping[str, str] | None) -> ResourceList:
    """Parse a map such as `resources.requests` or `status.allocatable`."""
    return {name: parse_quantity(quantity) for name, quantity in (quantities or {}).items()}


def format_resources(resources: ResourceList) -> dict[str, str]:
    """Return the quantities as canonical strings, sorted by resource name."""
    return {name: str(resources[name]) for name in sorted(resources)}


def resource_list_to_integers(resources: ResourceList) -> dict[str, int]:
    """Return the quantities as integers: CPU in millicores, all others in whole units.

    They are capped at the largest `int64`, because `1e999` is a valid quantity.
    """
    return {
        name: min(quantity.milli_value if name == CPU else quantity.value, 2**63 - 1)
        for name, quantity in resources.items()
    }


def huge_page_bytes_by_page_size(resources: ResourceList) -> dict[int, int]:
    """Return the bytes of each huge page resource, such as `hugepages-2Mi`, by page size."""
    return {
        parse_quantity(name.removeprefix(HUGE_PAGES_PREFIX)).value: quantity.value
        for name, quantity in resources.items()
        if name.startswith(HUGE_PAGES_PREFIX)
    }


def add_resources(left: ResourceList, right: ResourceList) -> ResourceList:
    """Add two resource lists. Each sum has the suffix format of its first non-zero operand."""
    return left | _add_resources_keeping_only_right_keys(left, right)


def _add_resources_keeping_only_right_keys(left: ResourceList, right: ResourceList) -> ResourceList:
    """Add two resource lists, omitting the resources that only `left` has."""
    sums = {}
    for name, quantity in right.items():
        current = left.get(name, _ZERO)
        family = current.family if current.nano else quantity.family
        sums[name] = Quantity(current.nano + quantity.nano, family)
    return sums


def positive_resource_difference(left: ResourceList, right: ResourceList) -> ResourceList:
    """Return `left` minus `right`, only for the resources where the difference is positive."""
    differences = {}
    for name, quantity in left.items():
        difference = quantity.nano - right.get(name, _ZERO).nano
        if difference > 0:
            differences[name] = Quantity(difference, quantity.family)
    return differences


def max_resource_list(left: ResourceList, right: ResourceList) -> ResourceList:
    """Return the larger quantity of each resource in two lists."""
    maxima = dict(left)
    _max_resource_list_in_place(maxima, right)
    return maxima


def _max_resource_list_in_place(resources: ResourceList, minima: ResourceList) -> None:
    for name, quantity in minima.items():
        if name not in resources or resources[name].nano < quantity.nano:
            resources[name] = quantity


def pod_requests(
    spec: PodSpec, *, exclude_overhead: bool = False, non_missing: ResourceList | None = None
) -> ResourceList:
    """Return the effective resource requests of a pod, like `resourcehelper.PodRequests`.

    `non_missing` has defaults for requests that a container omits, like
    `NonMissingContainerRequests`. Also applies the API's default requests, which pods stored by
    earlier releases lack.
    """
    defaults = non_missing or {}
    requests = _peak_total_container_resources(
        spec, lambda container: defaults | _defaulted_container_requests(container)
    )
    requests |= pod_level_requests(spec)
    if exclude_overhead:
        return requests
    return add_resources(requests, parse_resources(spec.get("overhead")))


def pod_level_requests(spec: PodSpec) -> ResourceList:
    """Return `spec.resources.requests` with the defaults of upstream's `defaultPodRequests`.

    If a pod has pod-level resources, a missing CPU or memory request defaults to the containers'
    total. Any other missing request defaults to its pod-level limit.
    """
    limits = _parse_limits(spec)
    if not limits and not parse_resource_requests(spec):
        return {}
    totals = aggregate_container_requests(spec)
    of_containers = {name: totals[name] for name in (CPU, MEMORY) if name in totals}
    return limits | of_containers | parse_resource_requests(spec)


def aggregate_container_requests(spec: PodSpec) -> ResourceList:
    """Return the containers' effective total requests, like `AggregateContainerRequests`."""
    return _peak_total_container_resources(spec, _defaulted_container_requests)


def aggregate_container_limits(spec: PodSpec) -> ResourceList:
    """Return the containers' effective total limits, like `AggregateContainerLimits`."""
    return _peak_total_container_resources(spec, _parse_limits)


def pod_limits(spec: PodSpec, *, exclude_overhead: bool = False) -> ResourceList:
    """Return the effective limits of a pod, like `resourcehelper.PodLimits`.

    The overhead is added only to resources that have a limit.
    """
    limits = aggregate_container_limits(spec) | _parse_limits(spec)
    if exclude_overhead:
        return limits
    overhead = parse_resources(spec.get("overhead"))
    return add_resources(limits, {name: overhead[name] for name in overhead if name in limits})


def pod_cgroup_limits(spec: PodSpec) -> ResourceList:
    """Return a pod's limits, omitting CPU or memory if any container can use it without limit."""
    limits, of_containers = (
        pod_limits(spec),
        list(map(_parse_limits, init_and_regular_containers(spec))),
    )
    for name in (CPU, MEMORY):
        are_all_limited = all(own.get(name, _ZERO).nano for own in of_containers)
        if not are_all_limited and not _parse_limits(spec).get(name, _ZERO).nano:
            limits.pop(name, None)
    return limits


def _peak_total_container_resources(
    spec: PodSpec, resources_of: Callable[[Container], ResourceList]
) -> ResourceList:
    """Return a pod's peak container requests or limits.

    Takes the maximum of each init container plus the sidecars started before it, and of all
    sidecars plus all regular containers.
    """
    running: ResourceList = {}
    init_peak: ResourceList = {}
    for container in spec.get("initContainers", ()):
        with_container = _add_resources_keeping_only_right_keys(running, resources_of(container))
        if is_sidecar(container):
            running |= with_container
        _max_resource_list_in_place(init_peak, with_container)
    for container in spec.get("containers") or ():
        running |= _add_resources_keeping_only_right_keys(running, resources_of(container))
    return max_resource_list(running, init_peak)


def _defaulted_container_requests(container: Container) -> ResourceList:
    return _parse_limits(container) | parse_resource_requests(container)


def parse_resource_requests(owner: Container | PodSpec) -> ResourceList:
    """Return the `resources.requests` of a container, or the pod-level ones of a pod spec."""
    return parse_resources(owner.get("resources", {}).get("requests"))


def _parse_limits(owner: Container | PodSpec) -> ResourceList:
    return parse_resources(owner.get("resources", {}).get("limits"))


def qos_class(spec: PodSpec) -> str:
    """Return "Guaranteed", "Burstable" or "BestEffort", like `qos.ComputePodQOS`."""
    if pod_level := spec.get("resources"):
        return _qos_class_of_resources(pod_level)
    containers = init_and_regular_containers(spec)
    classes = {_qos_class_of_resources(container.get("resources", {})) for container in containers}
    if not classes:
        return "BestEffort"
    return classes.pop() if len(classes) == 1 else "Burstable"


def _qos_class_of_resources(resources: ResourceRequirements) -> str:
    requests, limits = resources.get("requests", {}), resources.get("limits", {})
    classes = set()
    for name in (CPU, MEMORY):
        limit = parse_quantity(limits.get(name, "0")).nano
        if parse_quantity(requests.get(name, "0")).nano != limit:
            return "Burstable"
        classes.add("Guaranteed" if limit else "BestEffort")
    return classes.pop() if len(classes) == 1 else "Burstable"
