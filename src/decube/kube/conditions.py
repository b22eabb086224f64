"""Reads and updates `status.conditions`, for the condition types of all kinds."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, cast

if TYPE_CHECKING:
    from decube.kube.api import Pod, PodCondition

_COMPARED_FIELDS: Final = ("status", "reason", "message", "observedGeneration")


def find_condition[ConditionT: Mapping[str, Any]](
    conditions: Iterable[ConditionT] | None, condition_type: str
) -> ConditionT:
    """Return the condition of a type, or {}. Like `meta.FindStatusCondition`."""
    for condition in conditions or ():
        if condition.get("type") == condition_type:
            return condition
    return cast(ConditionT, {})


def is_condition_true(conditions: Iterable[Mapping[str, Any]] | None, condition_type: str) -> bool:
    """Return whether a condition has the status "True", like `meta.IsStatusConditionTrue`."""
    return find_condition(conditions, condition_type).get("status") == "True"


def without_condition[ConditionT: Mapping[str, Any]](
    conditions: Iterable[ConditionT], condition_type: str
) -> list[ConditionT]:
    """Return a list of conditions without the given type, like `meta.RemoveStatusCondition`."""
    return [condition for condition in conditions if condition["type"] != condition_type]


def with_condition[ConditionT: Mapping[str, Any]](
    conditions: list[ConditionT] | None, new: ConditionT
) -> list[ConditionT]:
    """Return a list of conditions with `new` added or updated, like `meta.SetStatusCondition`.

    Keeps `lastTransitionTime` unless the condition's status changes. Returns the same list if the
    condition's status, reason, message and `observedGeneration` are unchanged.
    """
    current = find_condition(conditions, new["type"])
    if not current:
        return [*(conditions or ()), new]
    if all(current.get(name) == new.get(name) for name in _COMPARED_FIELDS):
        return conditions or []
    if current.get("status") == new["status"] and "lastTransitionTime" in current:
        new = cast(ConditionT, {**new, "lastTransitionTime": current["lastTransitionTime"]})
    return [new if condition is current else condition for condition in conditions or ()]


def disruption_target_condition(reason: str, message: str) -> PodCondition:
    """Return the condition of a pod that ends through no fault of its own, which Jobs can match."""
    return {"type": "DisruptionTarget", "status": "True", "reason": reason, "message": message}


def with_observed_generation(condition: PodCondition, pod: Pod) -> PodCondition:
    """Add a pod's generation to a condition, like `CalculatePodConditionObservedGeneration`."""
    generation = pod["metadata"].get("generation")
    return {**condition, "observedGeneration": generation} if generation else condition


def pod_condition_with_timestamps(new: PodCondition, now: str) -> PodCondition:
    """Return a pod condition with its two timestamps set as the kubelet sets them."""
    return {**new, "lastProbeTime": None, "lastTransitionTime": now}
