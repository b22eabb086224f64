"""Priority: a pod gets the number of its PriorityClass, which it cannot choose itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import PODS, PRIORITY_CLASSES
from decube.parts.orchestrator.registry.strategies.scheduling import SYSTEM_PRIORITIES

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

_NODE_CRITICAL: Final = (
    "Used for system critical pods that must not be moved from their current node."
)
_CLUSTER_CRITICAL: Final = (
    "Used for system critical pods that must run in the cluster, but can be moved to another node "
    "if necessary."
)
SYSTEM_PRIORITY_CLASSES: Final[tuple[Object, ...]] = (
    {
        "metadata": {"name": "system-node-critical"},
        "value": SYSTEM_PRIORITIES["system-node-critical"],
        "description": _NODE_CRITICAL,
    },
    {
        "metadata": {"name": "system-cluster-critical"},
        "value": SYSTEM_PRIORITIES["system-cluster-critical"],
        "description": _CLUSTER_CRITICAL,
    },
)
"""The classes that exist from the start."""
_USUAL: Final[Object] = {"value": 0, "preemptionPolicy": "PreemptLowerPriority"}


async def set_priority(pod: Object, known: Listers | None) -> None:
    """Set the priority of a pod. Raises `Refused`."""
    spec, name = pod["spec"], pod["metadata"].get("name", "")
    wanted = spec.get("priorityClassName", "")
    found = await _class_of(wanted, known)
    if found is None:
        raise forbidden(PODS, name, f"no PriorityClass with name {wanted} was found")
    if "metadata" in found:
        spec["priorityClassName"] = found["metadata"]["name"]
    for field, title, value in (
        ("priority", "integer value of priority", found["value"]),
        ("preemptionPolicy", "string value of PreemptionPolicy", found.get("preemptionPolicy")),
    ):
        if value is None:
            continue
        if spec.get(field) not in (None, value):
            text = (
                f"the {title} ({spec[field]}) must not be provided in pod spec; priority admission "
                f"controller computed {value} from the given PriorityClass name"
            )
            raise forbidden(PODS, name, text)
        spec[field] = value


async def _class_of(name: str, known: Listers | None) -> Object | None:
    """Return the class with a name, or the default one without a name."""
    if known is None:
        built_in = (one for one in SYSTEM_PRIORITY_CLASSES if one["metadata"]["name"] == name)
        found = next(built_in, None) if name else _USUAL
        return found and {**found, "preemptionPolicy": "PreemptLowerPriority"}
    if name:
        return await known.get(PRIORITY_CLASSES, "", name)
    defaults = [one for one in await known.all(PRIORITY_CLASSES) if one.get("globalDefault")]
    return min(defaults, key=lambda one: int(one["value"]), default=_USUAL)


async def check_priority_class(item: Object, known: Listers | None) -> None:
    """Refuse a second default class. Raises `Refused`."""
    if known is None or not item.get("globalDefault"):
        return
    for other in await known.all(PRIORITY_CLASSES):
        if other.get("globalDefault"):
            text = (
                f"PriorityClass {other['metadata']['name']} is already marked as default. Only one "
                "default can exist"
            )
            raise forbidden(PRIORITY_CLASSES, item["metadata"]["name"], text)
