"""Defaults `spec.resources` from a pod's containers, and validates it against them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.pods import init_and_regular_containers
from decube.kube.resource_lists import (
    CPU,
    HUGE_PAGES_PREFIX,
    MEMORY,
    aggregate_container_limits,
    aggregate_container_requests,
    format_resources,
    max_resource_list,
    parse_resources,
    pod_level_requests,
)

if TYPE_CHECKING:
    from decube.kube.api import PodSpec
    from decube.kube.field_errors import FieldErrorList


def set_default_pod_level_resources(spec: PodSpec) -> None:
    """Default missing requests and limits in `spec.resources`, like `DefaultPodLevelResources`.

    Does nothing if both are empty. If every container has a limit, a missing pod-level limit
    becomes their total, or the pod-level request if that is higher.
    """
    given = spec.get("resources", {})
    if not given.get("requests") and not given.get("limits"):
        return
    totals = aggregate_container_limits(spec)
    limits = {
        name: total
        for name, total in totals.items()
        if name.startswith(HUGE_PAGES_PREFIX) and name not in given.get("requests", {})
    }
    limits |= parse_resources(given.get("limits"))
    requests = pod_level_requests(
        {**spec, "resources": given | {"limits": format_resources(limits)}}
    )
    containers, maxima = init_and_regular_containers(spec), max_resource_list(totals, requests)
    for name in (requests.keys() & totals.keys()) - limits.keys():
        is_supported = name in (CPU, MEMORY) or name.startswith(HUGE_PAGES_PREFIX)
        if is_supported and all(
            name in item.get("resources", {}).get("limits", {}) for item in containers
        ):
            limits[name] = maxima[name]
    spec["resources"] = given | {"requests": format_resources(requests)}
    if limits:
        spec["resources"]["limits"] = format_resources(limits)


def validate_pod_level_resources(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate that `spec.resources` covers the containers, like `validatePodResources`."""
    if not (resources := spec.get("resources")):
        return
    path = f"{path}.resources"
    if "claims" in resources:
        errors.forbidden(f"{path}.claims", "claims may not be set for Resources at pod-level")
    requests, limits = map(parse_resources, (resources.get("requests"), resources.get("limits")))
    huge_page_limits = {name: limits[name] for name in limits if name.startswith(HUGE_PAGES_PREFIX)}
    for section, own, totals in (
        ("requests", requests, aggregate_container_requests(spec)),
        ("limits", huge_page_limits, aggregate_container_limits(spec)),
    ):
        for name, total in totals.items():
            if name in own and total.nano > own[name].nano:
                detail = (
                    f"must be greater than or equal to aggregate container {section} of {total}"
                )
                errors.invalid(f"{path}.{section}[{name}]", str(own[name]), detail)
    for index, container in enumerate(spec["containers"] or ()):
        for name, limit in parse_resources(container.get("resources", {}).get("limits")).items():
            if name in limits and limit.nano > limits[name].nano:
                detail = f"must be less than or equal to pod limits of {limits[name]}"
                errors.invalid(f"{path}.containers[{index}][{name}].limits", str(limit), detail)
