"""The taints by which the conditions of a node keep pods away."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.nodes import ready_status
from decube.parts.orchestrator.model.taints import TAINT_NOT_READY, TAINT_UNREACHABLE

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

Taint = dict[str, Any]
_PREFIX: Final = "node.kubernetes.io/"
_UNSCHEDULABLE: Final = f"{_PREFIX}unschedulable"
_BY_CONDITION: Final = {
    ("Ready", "False"): TAINT_NOT_READY,
    ("Ready", "Unknown"): TAINT_UNREACHABLE,
    ("MemoryPressure", "True"): f"{_PREFIX}memory-pressure",
    ("DiskPressure", "True"): f"{_PREFIX}disk-pressure",
    ("NetworkUnavailable", "True"): f"{_PREFIX}network-unavailable",
    ("PIDPressure", "True"): f"{_PREFIX}pid-pressure",
}
_OUT_OF_SERVICE: Final = f"{_PREFIX}out-of-service"
_OURS: Final = frozenset({*_BY_CONDITION.values(), _UNSCHEDULABLE})


def evicts(taint: Taint) -> bool:
    """Return whether pods that do not tolerate a taint have to leave."""
    return bool(taint["effect"] == "NoExecute")


def is_failure(taint: Taint) -> bool:
    """Return whether a taint evicts pods because the node does not work."""
    return evicts(taint) and taint["key"] in (TAINT_NOT_READY, TAINT_UNREACHABLE)


def is_out_of_service(node: Object) -> bool:
    """Return whether an administrator has said that nothing runs on a node any more."""
    return any(taint["key"] == _OUT_OF_SERVICE for taint in node["spec"].get("taints", ()))


def with_taints(node: Object, now: str) -> Object:
    """Return a node with the taints that its conditions demand.

    Taints that evict pods are only replaced or removed. `with_eviction` adds them.
    """
    present = node["spec"].get("taints", [])
    found = node.get("status", {}).get("conditions") or ()
    wanted = {
        key: None for one in found if (key := _BY_CONDITION.get((one["type"], one["status"])))
    }
    if node["spec"].get("unschedulable"):
        wanted[_UNSCHEDULABLE] = None
    taints = [
        one
        for one in present
        if one["effect"] != "NoSchedule" or one["key"] not in _OURS or one["key"] in wanted
    ]
    known = {one["key"] for one in taints if one["effect"] == "NoSchedule"}
    taints += [_taint(key, "NoSchedule", now) for key in wanted if key not in known]
    ready = ready_status(node)
    if any(map(is_failure, taints)) and ready:
        return with_eviction(_with(node, taints), now)
    return _with(node, taints)


def with_eviction(node: Object, now: str) -> Object:
    """Return a node with the taint that evicts its pods, or without it if the node is ready."""
    key = {"False": TAINT_NOT_READY, "Unknown": TAINT_UNREACHABLE}.get(ready_status(node))
    present = node["spec"].get("taints", [])
    taints = [one for one in present if not is_failure(one) or one["key"] == key]
    if key is not None and not any(map(is_failure, taints)):
        taints.append(_taint(key, "NoExecute", now))
    return _with(node, taints)


def without_eviction(node: Object) -> Object:
    """Return a node whose failure does not evict its pods."""
    present = node["spec"].get("taints", [])
    return _with(node, [one for one in present if not is_failure(one)])


def _taint(key: str, effect: str, now: str) -> Taint:
    return {"key": key, "effect": effect, "timeAdded": now}


def _with(node: Object, taints: list[Taint]) -> Object:
    if taints == node["spec"].get("taints", []):
        return node
    spec = {name: value for name, value in node["spec"].items() if name != "taints"}
    return {**node, "spec": {**spec, "taints": taints} if taints else spec}
