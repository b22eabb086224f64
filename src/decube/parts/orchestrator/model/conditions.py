"""The conditions in the status of an object."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.kinds import Object

Condition = dict[str, Any]
_SAID: Final = ("status", "reason", "message")


def find(conditions: Iterable[Condition] | None, kind: str) -> Condition:
    """Return the condition of a type, {} if there is none."""
    for one in conditions or ():
        if one["type"] == kind:
            return one
    return {}


def readiness(item: Object) -> str:
    """Return whether a node is ready: True, False or Unknown; "" if it never said so."""
    found: str = find(item.get("status", {}).get("conditions"), "Ready").get("status", "")
    return found


def without(conditions: Iterable[Condition], kind: str) -> list[Condition]:
    """Return the conditions of other types."""
    return [one for one in conditions if one["type"] != kind]


def with_condition(conditions: list[Condition] | None, new: Condition) -> list[Condition]:
    """Return the conditions with a new one, or unchanged if it says the same as the present one.

    The time of the last transition stays while the status does.
    """
    now = find(conditions, new["type"])
    if now and all(now.get(name) == new.get(name) for name in _SAID):
        return conditions or []
    if now.get("status") == new["status"] and "lastTransitionTime" in now:
        new = {**new, "lastTransitionTime": now["lastTransitionTime"]}
    if not now:
        return [*(conditions or ()), new]
    return [new if one is now else one for one in conditions or ()]


def pod_condition(new: Condition, now: str) -> Condition:
    """Return a condition with the times that those of pods have."""
    return {**new, "lastProbeTime": None, "lastTransitionTime": now}
