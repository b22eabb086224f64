"""The `scale` subresource: converts a workload or custom resource to an `autoscaling/v1` Scale."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kube.label_selectors import format_label_selector
from decube.registry.custom.json_path import evaluate_scale_path

if TYPE_CHECKING:
    from decube.kube.custom_types import CustomResourceVersion, ScaleSubresourcePaths
    from decube.kube.metadata import Object

_METADATA_FIELDS: Final = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")


def to_scale_subresource(item: Object, custom: CustomResourceVersion | None = None) -> Object:
    """Return the `autoscaling/v1` Scale of a built-in workload or of a custom resource."""
    if custom is None or custom.scale is None:
        replicas, status = _workload_replicas_and_scale_status(item)
    else:
        replicas, status = _custom_resource_replicas_and_status(item, custom.scale)
    metadata = item["metadata"]
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {name: metadata[name] for name in _METADATA_FIELDS if name in metadata},
        "spec": {"replicas": replicas},
        "status": status,
    }


def _workload_replicas_and_scale_status(item: Object) -> tuple[int, Object]:
    """Return `spec.replicas` and the Scale's `status` for a built-in workload."""
    spec, status = item["spec"], item.get("status", {})
    scale_status: dict[str, Any] = {"replicas": status.get("replicas", 0)}
    if selector := format_label_selector(spec.get("selector")):
        scale_status["selector"] = selector
    return spec.get("replicas", 0), scale_status


def with_replicas(item: Object, replicas: int, custom: CustomResourceVersion | None) -> Object:
    """Return a copy of an object with its desired replica count replaced."""
    if custom is None or custom.scale is None:
        return {**item, "spec": {**item["spec"], "replicas": replicas}}
    return _custom_resource_with_replicas(item, custom.scale, replicas)


def _integer_at_path(item: Object, path: str) -> int | None:
    """Return the integer at a JSON path, None if it is missing or has another type."""
    value = next(iter(evaluate_scale_path(item, path)), None)
    return value if type(value) is int else None


def _custom_resource_replicas_and_status(
    item: Object, paths: ScaleSubresourcePaths
) -> tuple[int, Object]:
    """Return the desired replica count and the Scale's `status` for a custom resource."""
    status: dict[str, Any] = {"replicas": _integer_at_path(item, paths.status_replicas_path) or 0}
    path = paths.label_selector_path
    selector = next(iter(evaluate_scale_path(item, path)), "") if path else ""
    if selector and isinstance(selector, str):
        status["selector"] = selector
    return _integer_at_path(item, paths.spec_replicas_path) or 0, status


def _custom_resource_with_replicas(
    item: Object, paths: ScaleSubresourcePaths, replicas: int
) -> Object:
    """Return a copy of a custom resource with the value at `specReplicasPath` set."""
    return _with_integer_at_path(item, paths.spec_replicas_path.strip(".").split("."), replicas)


def _with_integer_at_path(item: Object, names: list[str], value: int) -> Object:
    first, *rest = names
    child = item.get(first)
    new = (
        _with_integer_at_path(child if isinstance(child, dict) else {}, rest, value)
        if rest
        else value
    )
    return {**item, first: new}
