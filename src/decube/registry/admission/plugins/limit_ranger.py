"""The LimitRanger admission plugin: defaults and bounds the resources of pods and claims."""

from __future__ import annotations

from copy import deepcopy
from itertools import islice
from typing import TYPE_CHECKING, Final, Literal, cast

from decube.kit.offload import offload
from decube.kube.errors import forbidden
from decube.kube.kinds import LIMIT_RANGES, PERSISTENT_VOLUME_CLAIMS, PODS
from decube.kube.metadata import AnyObject, namespace_of
from decube.kube.pods import init_and_regular_containers
from decube.kube.resource_lists import ResourceList, parse_resources, pod_limits, pod_requests
from decube.kube.schema.semantic import semantic_equal
from decube.registry.cpu_cost import estimate_validation_cpu_cost

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.api import LimitRange, LimitRangeItem, PersistentVolumeClaim, Pod
    from decube.kube.quantities import Quantity
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

_LIMIT_RANGE_KINDS: Final = (LIMIT_RANGES,)
_VIOLATIONS_MAX: Final = 256
_ANNOTATION: Final = "kubernetes.io/limit-ranger"


async def set_default_container_resources(pod: Pod, listers: ObjectLister | None) -> None:
    """Give containers the default requests and limits of their namespace's LimitRanges."""
    for limit_range in await _list_limit_ranges(pod, listers):
        limits = limit_range["spec"].get("limits") or ()
        await offload(
            await _estimate_limit_range_check_cost(pod, limit_range),
            _set_default_requests_and_limits,
            pod,
            limits,
        )


async def enforce_limit_ranges(
    attributes: AdmissionAttributes, listers: ObjectLister | None
) -> None:
    """Validate a new pod, or a new or resized claim, after all mutations. Raises `StatusError`."""
    new, old = attributes.new, attributes.old
    if new is None or attributes.options.subresource:
        return
    if attributes.kind is PODS and old is None:
        await enforce_limit_ranges_on_pod(cast("Pod", new), listers)
    elif attributes.kind is PERSISTENT_VOLUME_CLAIMS and (
        old is None
        or not semantic_equal(
            new["spec"].get("resources"),
            old["spec"].get("resources"),
            "core/v1.VolumeResourceRequirements",
        )
    ):
        await _enforce_limit_ranges_on_pvc(cast("PersistentVolumeClaim", new), listers)


async def enforce_limit_ranges_on_pod(pod: Pod, listers: ObjectLister | None) -> None:
    """Validate a pod against its namespace's LimitRanges. Raises `StatusError`."""
    for limit_range in await _list_limit_ranges(pod, listers):
        all_violations = (
            violation
            for limit in limit_range["spec"].get("limits") or ()
            for violation in _pod_limit_violations(pod, limit)
        )
        if violations := await offload(
            await _estimate_limit_range_check_cost(pod, limit_range),
            _truncate_violation_list,
            all_violations,
        ):
            raise forbidden(
                PODS, pod["metadata"].get("name", ""), _join_violation_messages(violations)
            )


def find_limit_range_violation(
    template: Pod, limit_ranges: list[LimitRange]
) -> tuple[Pod, LimitRange | None, str]:
    """Return a template's pod with default resources, a LimitRange that rejects it, and why."""
    pod = deepcopy(template)
    for container in init_and_regular_containers(pod["spec"]):
        if limits := container.get("resources", {}).get("limits"):
            container["resources"]["requests"] = limits | container["resources"].get("requests", {})
    for limit_range in limit_ranges:
        _set_default_requests_and_limits(pod, limit_range["spec"].get("limits") or ())
    for limit_range in limit_ranges:
        for limit in limit_range["spec"].get("limits") or ():
            if violation := next(_pod_limit_violations(pod, limit), None):
                return pod, limit_range, violation
    return pod, None, ""


async def _enforce_limit_ranges_on_pvc(
    claim: PersistentVolumeClaim, listers: ObjectLister | None
) -> None:
    """Validate a claim's storage request against the LimitRanges. Raises `StatusError`."""
    requests = parse_resources(claim["spec"].get("resources", {}).get("requests"))
    for limit_range in await _list_limit_ranges(claim, listers):
        violations = [
            violation
            for limit in limit_range["spec"].get("limits") or ()
            if limit["type"] == PERSISTENT_VOLUME_CLAIMS.kind
            for violation in _limit_range_item_violations(limit, requests, None)
        ]
        if violations:
            raise forbidden(
                PERSISTENT_VOLUME_CLAIMS,
                claim["metadata"].get("name", ""),
                _join_violation_messages(violations),
            )


async def _list_limit_ranges(item: AnyObject, listers: ObjectLister | None) -> list[LimitRange]:
    if listers is None or listers.are_caches_synced_and_empty(_LIMIT_RANGE_KINDS):
        return []
    return await listers.list_objects(LIMIT_RANGES, namespace_of(item))


async def _estimate_limit_range_check_cost(pod: Pod, limit_range: LimitRange) -> int:
    """Estimate the CPU cost of checking a pod's containers against a LimitRange's limits."""
    containers = len(pod["spec"]["containers"] or ()) + len(pod["spec"].get("initContainers", ()))
    limits = await estimate_validation_cpu_cost(LIMIT_RANGES, {"spec": limit_range["spec"]})
    return await estimate_validation_cpu_cost(PODS, pod) + containers * limits // 10


def _truncate_violation_list(violations: Iterator[str]) -> list[str]:
    return list(islice(violations, _VIOLATIONS_MAX))


def _join_violation_messages(violations: list[str]) -> str:
    return violations[0] if len(violations) == 1 else f"[{', '.join(dict.fromkeys(violations))}]"


def _set_default_requests_and_limits(pod: Pod, limits: Iterable[LimitRangeItem]) -> None:
    """Set the missing requests and limits of containers, and list them in an annotation."""
    defaults: dict[Literal["requests", "limits"], dict[str, str]] = {"requests": {}, "limits": {}}
    for limit in limits:
        if limit["type"] == "Container":
            defaults["requests"] |= limit.get("defaultRequest", {})
            defaults["limits"] |= limit.get("default", {})
    notes: list[str] = []
    spec = pod["spec"]
    for label, containers in (
        ("container", spec["containers"] or ()),
        ("init container", spec.get("initContainers", ())),
    ):
        for container in containers:
            resources = container["resources"] = container.get("resources", {}).copy()
            for side, amounts in defaults.items():
                missing = amounts.keys() - resources.get(side, {}).keys()
                if missing:
                    resources[side] = {**amounts, **resources.get(side, {})}
                    names = ", ".join(sorted(missing))
                    notes.append(f"{names} {side[:-1]} for {label} {container['name']}")
    if notes:
        metadata = pod["metadata"]
        annotation = f"LimitRanger plugin set: {'; '.join(notes)}"
        metadata["annotations"] = {**metadata.get("annotations", {}), _ANNOTATION: annotation}


def _pod_limit_violations(pod: Pod, limit: LimitRangeItem) -> Iterator[str]:
    """Yield a message for each violation of one `LimitRangeItem` by a pod or its containers."""
    spec = pod["spec"]
    if limit["type"] == "Container":
        for container in (*(spec["containers"] or ()), *spec.get("initContainers", ())):
            resources = container.get("resources", {})
            requests = parse_resources(resources.get("requests"))
            yield from _limit_range_item_violations(
                limit, requests, parse_resources(resources.get("limits"))
            )
    elif limit["type"] == "Pod":
        requests = pod_requests(spec, exclude_overhead=True)
        limits = pod_limits(spec, exclude_overhead=True)
        yield from _limit_range_item_violations(limit, requests, limits)


def _limit_range_item_violations(
    limit: LimitRangeItem, requests: ResourceList, limits: ResourceList | None
) -> Iterator[str]:
    """Yield the violations of a LimitRange's `min`, `max` and `maxLimitRequestRatio`."""
    limit_type = limit["type"]
    for name, minimum in parse_resources(limit.get("min")).items():
        if violation := _describe_min_violation(
            minimum, requests.get(name), (limits or {}).get(name)
        ):
            yield f"minimum {name} usage per {limit_type} is {minimum}{violation}"
    for name, maximum in parse_resources(limit.get("max")).items():
        request = requests.get(name)
        upper = request if limits is None else limits.get(name)
        if violation := _describe_max_violation(
            maximum, request, upper, "request" if limits is None else "limit"
        ):
            yield f"maximum {name} usage per {limit_type} is {maximum}{violation}"
    if limits is None:  # a claim
        return
    for name, ratio in parse_resources(limit.get("maxLimitRequestRatio")).items():
        if violation := _describe_ratio_violation(ratio, requests.get(name), limits.get(name)):
            yield f"{name} max limit to request ratio per {limit_type} is {ratio}, but {violation}"


def _describe_min_violation(
    minimum: Quantity, request: Quantity | None, limit: Quantity | None
) -> str:
    if request is None:
        return ".  No request is specified"
    if request.nano < minimum.nano:
        return f", but request is {request}"
    return f", but limit is {limit}" if limit is not None and limit.nano < minimum.nano else ""


def _describe_max_violation(
    maximum: Quantity, request: Quantity | None, upper: Quantity | None, upper_name: str
) -> str:
    """Describe how a container's limit or a claim's request exceeds a LimitRange's `max`."""
    if upper is None:
        return f".  No {upper_name} is specified"
    if upper.nano > maximum.nano:
        return f", but {upper_name} is {upper}"
    is_above = request is not None and request.nano > maximum.nano
    return f", but request is {request}" if is_above else ""


def _describe_ratio_violation(
    ratio: Quantity, request: Quantity | None, limit: Quantity | None
) -> str:
    if request is None or not request.nano:
        return "no request is specified or request is 0"
    if limit is None or not limit.nano:
        return "no limit is specified or limit is 0"
    actual = limit.nano / request.nano
    return f"provided ratio is {actual:f}" if actual > ratio.nano / 10**9 else ""
