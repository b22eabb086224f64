"""The Priority admission plugin: resolves a pod's `priorityClassName` to its `priority`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.errors import forbidden
from decube.kube.kinds import PODS, PRIORITY_CLASSES
from decube.kube.metadata import name_of, name_or_generate_name
from decube.registry.strategies.scheduling import SYSTEM_PRIORITIES

if TYPE_CHECKING:
    from decube.kube.api import Pod, PriorityClass
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

_NODE_CRITICAL: Final = (
    "Used for system critical pods that must not be moved from their current node."
)
_CLUSTER_CRITICAL: Final = (
    "Used for system critical pods that must run in the cluster, but can be moved to another node "
    "if necessary."
)
SYSTEM_PRIORITY_CLASSES: Final[tuple[PriorityClass, ...]] = (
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
"""The PriorityClasses that every cluster has."""
_NO_CLASS: Final[PriorityClass] = {"value": 0, "preemptionPolicy": "PreemptLowerPriority"}


async def admit_priority(pod: Pod, listers: ObjectLister | None) -> None:
    """Set `priority` and `preemptionPolicy` from the pod's PriorityClass. Raises `StatusError`."""
    spec, name = pod["spec"], name_or_generate_name(pod)
    class_name = spec.get("priorityClassName", "")
    priority_class = await _resolve_priority_class(class_name, listers)
    if priority_class is None:
        raise forbidden(PODS, name, f"no PriorityClass with name {class_name} was found")
    if "metadata" in priority_class:
        spec["priorityClassName"] = name_of(priority_class)
    priority = priority_class["value"]
    _reject_priority_mismatch(name, "integer value of priority", spec.get("priority"), priority)
    spec["priority"] = priority
    if (policy := priority_class.get("preemptionPolicy")) is not None:
        _reject_priority_mismatch(
            name, "string value of PreemptionPolicy", spec.get("preemptionPolicy"), policy
        )
        spec["preemptionPolicy"] = policy


def _reject_priority_mismatch(pod_name: str, label: str, given: object, computed: object) -> None:
    if given not in (None, computed):
        message = (
            f"the {label} ({given}) must not be provided in pod spec; priority admission "
            f"controller computed {computed} from the given PriorityClass name"
        )
        raise forbidden(PODS, pod_name, message)


async def priority_of_class(name: str, listers: ObjectLister) -> int:
    """Return the priority that a pod with a `priorityClassName`, or with "", would get."""
    return (await _resolve_priority_class(name, listers) or _NO_CLASS)["value"]


async def _resolve_priority_class(name: str, listers: ObjectLister | None) -> PriorityClass | None:
    """Return the named PriorityClass, or the `globalDefault` one if `name` is empty."""
    if listers is None:
        for system_class in SYSTEM_PRIORITY_CLASSES:
            if name_of(system_class) == name:
                return {**system_class, "preemptionPolicy": "PreemptLowerPriority"}
        return None if name else _NO_CLASS
    if name:
        return await listers.get_from_cache_or_store(PRIORITY_CLASSES, "", name)
    classes = await listers.list_objects(PRIORITY_CLASSES)
    defaults = [candidate for candidate in classes if candidate.get("globalDefault")]
    return min(defaults, key=lambda candidate: int(candidate["value"]), default=_NO_CLASS)


async def validate_single_global_default(
    attributes: AdmissionAttributes, listers: ObjectLister | None
) -> None:
    """Reject a second PriorityClass with `globalDefault`. Raises `StatusError`."""
    new, old = attributes.new or {}, attributes.old or {}
    if listers is None or not new.get("globalDefault") or old.get("globalDefault"):
        return
    for existing in await listers.list_objects(PRIORITY_CLASSES):
        if existing.get("globalDefault"):
            message = (
                f"PriorityClass {name_of(existing)} is already marked as default. Only one "
                "default can exist"
            )
            raise forbidden(PRIORITY_CLASSES, attributes.name, message)
