"""Validates a write to the subresource `pods/resize`, like `ValidatePodResize`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kube.metadata import annotations_of
from decube.kube.pods import MIRROR_ANNOTATION, is_sidecar
from decube.kube.resize import RESIZABLE_RESOURCES
from decube.kube.resource_lists import parse_resources, qos_class
from decube.kube.validation.pod_specs import CONTAINER_LISTS

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod, PodSpec, ResourceRequirements
    from decube.kube.field_errors import FieldErrorList

_SECTIONS: Final[tuple[Literal["requests", "limits"], ...]] = ("requests", "limits")


def validate_pod_resize(pod: Pod, old_pod: Pod, errors: FieldErrorList) -> None:
    """Validate that a resize only adds or changes CPU and memory, and keeps the QoS class."""
    new, old = pod["spec"], old_pod["spec"]
    if new == old:
        return
    if MIRROR_ANNOTATION in annotations_of(old_pod):
        errors.forbidden("[]", "static pods cannot be resized")
        return
    if old.get("os", {}).get("name") == "windows":
        errors.forbidden("[]", "windows pods cannot be resized")
        return
    qos = old_pod.get("status", {}).get("qosClass") or qos_class(old)
    if qos != qos_class(new):
        errors.invalid("spec", qos, "Pod QOS Class may not change as a result of resizing")
    if not _is_resize_supported_by_node(old_pod):
        errors.forbidden("spec", "Pod running on node without support for resize")
    resources, old_resources = new.get("resources", {}), old.get("resources", {})
    _validate_no_resources_removed(resources, old_resources, "spec.resources", "pod-level ", errors)
    if _non_resizable_resources(resources) != _non_resizable_resources(old_resources):
        errors.forbidden("spec", "only cpu and memory resources are mutable at pod-level")
    if _validate_container_names_unchanged(new, old, errors):
        for field in CONTAINER_LISTS:
            for index, pair in enumerate(zip(new.get(field, ()), old.get(field, ()), strict=True)):
                _validate_container_resize(*pair, field, f"spec.{field}[{index}]", errors)


def _is_resize_supported_by_node(pod: Pod) -> bool:
    """Infer the node's support for in-place resize: running containers report `resources`."""
    statuses = pod.get("status", {}).get("containerStatuses", ())
    running = (status for status in statuses if "running" in status.get("state", {}))
    return next(("resources" in status for status in running), True)


def _validate_container_names_unchanged(new: PodSpec, old: PodSpec, errors: FieldErrorList) -> bool:
    """Validate that a resize keeps the containers' names and order. Return True if it is valid."""
    error_count = len(errors)
    for field in CONTAINER_LISTS:
        containers, old_containers = new.get(field) or (), old.get(field) or ()
        if len(containers) != len(old_containers):
            errors.forbidden(f"spec.{field}", f"{field} may not be added or removed on resize")
            continue
        for index, container in enumerate(containers):
            if container["name"] != old_containers[index]["name"]:
                detail = f"{field} may not be renamed or reordered on resize"
                errors.forbidden(f"spec.{field}[{index}].name", detail)
    return len(errors) == error_count


def _validate_container_resize(
    new: Container, old: Container, field: str, path: str, errors: FieldErrorList
) -> None:
    resources, old_resources = new.get("resources", {}), old.get("resources", {})
    policies = new.get("resizePolicy", [])
    _validate_no_resources_removed(resources, old_resources, f"{path}.resources", "", errors)
    if policies != old.get("resizePolicy", []) or (
        _non_resizable_resources(resources) != _non_resizable_resources(old_resources)
    ):
        if field == "containers":
            errors.forbidden("spec", "only cpu and memory resources are mutable")
        else:
            detail = "only cpu and memory resources for init or sidecar containers are mutable"
            errors.forbidden(path, detail)
    has_restart_policy = any(policy["restartPolicy"] == "RestartContainer" for policy in policies)
    if field == "initContainers" and not is_sidecar(new) and has_restart_policy and new != old:
        detail = (
            "non-sidecar init containers with a resize policy of RestartContainer cannot be resized"
        )
        errors.forbidden(path, detail)


def _validate_no_resources_removed(
    new: ResourceRequirements,
    old: ResourceRequirements,
    path: str,
    prefix: str,
    errors: FieldErrorList,
) -> None:
    for section in _SECTIONS:
        if old.get(section, {}).keys() - new.get(section, {}).keys():
            errors.forbidden(f"{path}.{section}", f"{prefix}resource {section} cannot be removed")


def _non_resizable_resources(resources: ResourceRequirements) -> object:
    """Return the requests, limits and claims that a resize may not change, in a comparable form."""
    quantities = {
        (section, name): quantity.nano
        for section in _SECTIONS
        for name, quantity in parse_resources(resources.get(section)).items()
        if name not in RESIZABLE_RESOURCES
    }
    return quantities, resources.get("claims")
