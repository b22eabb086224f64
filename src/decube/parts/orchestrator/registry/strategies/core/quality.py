"""The quality-of-service class of pods, which decides what a full node stops first."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_COUNTED: Final = ("cpu", "memory")


def quality_of(spec: Object) -> str:
    """Return the class of a pod: that of all its containers, or Burstable if they differ."""
    if own := spec.get("resources"):
        return _quality(own)
    containers = [*spec.get("initContainers", ()), *(spec["containers"] or ())]
    found = {_quality(container.get("resources", {})) for container in containers}
    if not found:
        return "BestEffort"
    return found.pop() if len(found) == 1 else "Burstable"


def _quality(resources: Object) -> str:
    requests, limits = resources.get("requests", {}), resources.get("limits", {})
    found = set()
    for name in _COUNTED:
        request, limit = (parse_quantity(side.get(name, "0")).nano for side in (requests, limits))
        if request != limit:
            return "Burstable"
        found.add("Guaranteed" if limit else "BestEffort")
    return found.pop() if len(found) == 1 else "Burstable"
