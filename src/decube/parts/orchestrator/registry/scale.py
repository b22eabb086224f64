"""The scale of an object: how many replicas it wants and has, in one form for all kinds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.errors import Invalid
from decube.model.label_selector import LabelSelector
from decube.parts.orchestrator.registry.custom.json_path import find_values

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.custom_types import CustomType, ScalePaths
    from decube.parts.orchestrator.model.metadata import Object

_FACTS: Final = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")


def scale_of(item: Object, custom: CustomType | None = None) -> Object:
    """Return the scale of an object."""
    if custom is None or custom.scale is None:
        wanted, scale = _parts(item)
    else:
        wanted, scale = parts_of_scale(item, custom.scale)
    metadata = item["metadata"]
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {name: metadata[name] for name in _FACTS if name in metadata},
        "spec": {"replicas": wanted},
        "status": scale,
    }


def _parts(item: Object) -> tuple[int, Object]:
    """Return how many replicas an object wants, and the status of its scale."""
    spec, status = item["spec"], item.get("status", {})
    scale: dict[str, Any] = {"replicas": status.get("replicas", 0)}
    if text := _selector_text(spec.get("selector")):
        scale["selector"] = text
    return spec.get("replicas", 0), scale


def with_replicas(item: Object, number: int, custom: CustomType | None) -> Object:
    """Return an object that wants another number of replicas."""
    if custom is None or custom.scale is None:
        return {**item, "spec": {**item["spec"], "replicas": number}}
    return _with_custom_replicas(item, custom.scale, number)


def _selector_text(selector: Any) -> str:  # noqa: ANN401 - that of any kind
    if not isinstance(selector, dict):
        return ""
    if "matchLabels" not in selector and "matchExpressions" not in selector:
        selector = {"matchLabels": selector}  # that of a ReplicationController
    labels = selector.get("matchLabels") or {}
    if not selector.get("matchExpressions"):
        return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))
    try:
        return str(msgspec.convert(selector, LabelSelector).selector())
    except (Invalid, msgspec.ValidationError):
        return ""


# MERGED The replicas of custom objects, at the places that their definition names.


def number_at(item: Object, path: str) -> int | None:
    """Return the number at a path, None if there is none."""
    value = next(iter(find_values(item, path)), None)
    return value if type(value) is int else None


def parts_of_scale(item: Object, scale: ScalePaths) -> tuple[int, Object]:
    """Return how many replicas an object wants, and the status of its scale."""
    status: dict[str, Any] = {"replicas": number_at(item, scale.status_replicas_path) or 0}
    path = scale.label_selector_path
    selector = next(iter(find_values(item, path)), "") if path else ""
    if selector and isinstance(selector, str):
        status["selector"] = selector
    return number_at(item, scale.spec_replicas_path) or 0, status


def _with_custom_replicas(item: Object, scale: ScalePaths, number: int) -> Object:
    """Return an object that wants this number of replicas."""
    return _with_value(item, scale.spec_replicas_path.strip(".").split("."), number)


def _with_value(item: Object, names: list[str], value: int) -> Object:
    first, *rest = names
    inner = item.get(first)
    new = _with_value(inner if isinstance(inner, dict) else {}, rest, value) if rest else value
    return {**item, first: new}
