"""The replicas of custom objects, at the places that their definition names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.parts.orchestrator.registry.custom.json_paths import find

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.types import Scale


def number_at(item: Object, path: str) -> int | None:
    """Return the number at a path, None if there is none."""
    value = next(iter(find(item, path)), None)
    return value if type(value) is int else None


def parts_of_scale(item: Object, scale: Scale) -> tuple[int, Object]:
    """Return how many replicas an object wants, and the status of its scale."""
    status: dict[str, Any] = {"replicas": number_at(item, scale.status_replicas_path) or 0}
    path = scale.label_selector_path
    selector = next(iter(find(item, path)), "") if path else ""
    if selector and isinstance(selector, str):
        status["selector"] = selector
    return number_at(item, scale.spec_replicas_path) or 0, status


def with_replicas(item: Object, scale: Scale, number: int) -> Object:
    """Return an object that wants this number of replicas."""
    return _with_value(item, scale.spec_replicas_path.strip(".").split("."), number)


def _with_value(item: Object, names: list[str], value: int) -> Object:
    first, *rest = names
    inner = item.get(first)
    new = _with_value(inner if isinstance(inner, dict) else {}, rest, value) if rest else value
    return {**item, first: new}
