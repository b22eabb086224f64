"""Sums of resources, as limits and quotas compare them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.parts.orchestrator.model.quantities import Quantity, parse_quantity

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.metadata import Object

Amounts = dict[str, Quantity]
"""Quantities by the names of their resources."""
Side = Literal["requests", "limits"]


def read_amounts(texts: Mapping[str, str] | None) -> Amounts:
    """Read quantities."""
    return {name: parse_quantity(text) for name, text in (texts or {}).items()}


def written(amounts: Amounts) -> dict[str, str]:
    """Return quantities in their canonical form, by name."""
    return {name: str(amounts[name]) for name in sorted(amounts)}


def added(one: Amounts, other: Amounts) -> Amounts:
    """Return the sums. Each is written like its first part that is not 0."""
    found = dict(one)
    for name, amount in other.items():
        before = found.get(name, Quantity(0))
        family = before.family if before.nano else amount.family
        found[name] = Quantity(before.nano + amount.nano, family)
    return found


def exceeding(one: Amounts, other: Amounts) -> Amounts:
    """Return by how much quantities are larger than others, without those that are not."""
    found = {}
    for name, amount in one.items():
        more = amount.nano - other.get(name, Quantity(0)).nano
        if more > 0:
            found[name] = Quantity(more, amount.family)
    return found


def _largest(one: Amounts, other: Amounts) -> Amounts:
    found = dict(one)
    for name, amount in other.items():
        if name not in found or found[name].nano < amount.nano:
            found[name] = amount
    return found


def amounts_of_pod(spec: Object, side: Side) -> Amounts:
    """Return what the containers of a pod request, or their limits, at its worst moment."""
    running: Amounts = {}
    peak: Amounts = {}
    for container in spec.get("initContainers", ()):
        needed = added(running, _of(container, side))
        if container.get("restartPolicy") == "Always":
            running = needed
        peak = _largest(peak, needed)
    for container in spec.get("containers") or ():
        running = added(running, _of(container, side))
    return {**_largest(running, peak), **_of(spec, side)}


def _of(item: Object, side: Side) -> Amounts:
    return read_amounts(item.get("resources", {}).get(side))


# MERGED The quality-of-service class of pods, which decides what a full node stops first.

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
