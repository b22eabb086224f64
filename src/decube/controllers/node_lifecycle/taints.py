"""The `node.kubernetes.io/*` taints that mirror the conditions of a node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.nodes import ready_condition_status
from decube.kube.taints import (
    TAINT_DISK_PRESSURE,
    TAINT_MEMORY_PRESSURE,
    TAINT_NETWORK_UNAVAILABLE,
    TAINT_NOT_READY,
    TAINT_PID_PRESSURE,
    TAINT_UNREACHABLE,
    TAINT_UNSCHEDULABLE,
    taints_of,
)

if TYPE_CHECKING:
    from decube.kube.api import Node, NodeSpec, Taint

_TAINT_BY_CONDITION: Final = {
    ("Ready", "False"): TAINT_NOT_READY,
    ("Ready", "Unknown"): TAINT_UNREACHABLE,
    ("MemoryPressure", "True"): TAINT_MEMORY_PRESSURE,
    ("DiskPressure", "True"): TAINT_DISK_PRESSURE,
    ("NetworkUnavailable", "True"): TAINT_NETWORK_UNAVAILABLE,
    ("PIDPressure", "True"): TAINT_PID_PRESSURE,
}
_MANAGED_KEYS: Final = frozenset({*_TAINT_BY_CONDITION.values(), TAINT_UNSCHEDULABLE})


def is_eviction_taint(taint: Taint) -> bool:
    """Return whether a taint is `not-ready:NoExecute` or `unreachable:NoExecute`."""
    return taint["effect"] == "NoExecute" and taint["key"] in (TAINT_NOT_READY, TAINT_UNREACHABLE)


def with_condition_taints(node: Node, now: str) -> Node:
    """Return a node with `NoSchedule` taints for its conditions, like `doNoScheduleTaintingPass`.

    Also swaps or removes an existing `not-ready` or `unreachable` `NoExecute` taint to match
    `Ready`, but never adds such a taint. Returns the same object if nothing changes.
    """
    desired_keys = {
        key: None
        for condition in node.get("status", {}).get("conditions") or ()
        if (key := _TAINT_BY_CONDITION.get((condition["type"], condition["status"])))
    }
    if node["spec"].get("unschedulable"):
        desired_keys[TAINT_UNSCHEDULABLE] = None
    stale_keys = _MANAGED_KEYS - desired_keys.keys()
    taints = [
        taint
        for taint in taints_of(node)
        if taint["effect"] != "NoSchedule" or taint["key"] not in stale_keys
    ]
    existing_keys = {taint["key"] for taint in taints if taint["effect"] == "NoSchedule"}
    taints += [
        _new_taint(key, "NoSchedule", now) for key in desired_keys if key not in existing_keys
    ]
    tainted = _with_taints(node, taints)
    if any(map(is_eviction_taint, taints)) and ready_condition_status(node):
        return with_eviction_taint_unless_ready(tainted, now)
    return tainted


def with_eviction_taint_unless_ready(node: Node, now: str) -> Node:
    """Return a node with the `NoExecute` taint for its `Ready` status: none if it is ready."""
    key = _TAINT_BY_CONDITION.get(("Ready", ready_condition_status(node)))
    taints = [
        taint for taint in taints_of(node) if not is_eviction_taint(taint) or taint["key"] == key
    ]
    if key is not None and not any(map(is_eviction_taint, taints)):
        taints.append(_new_taint(key, "NoExecute", now))
    return _with_taints(node, taints)


def without_eviction_taint(node: Node) -> Node:
    """Return a node without the taints `not-ready:NoExecute` and `unreachable:NoExecute`."""
    return _with_taints(node, [taint for taint in taints_of(node) if not is_eviction_taint(taint)])


def _new_taint(key: str, effect: str, now: str) -> Taint:
    return {"key": key, "effect": effect, "timeAdded": now}


def _with_taints(node: Node, taints: list[Taint]) -> Node:
    if taints == taints_of(node):
        return node
    spec: NodeSpec = {**node["spec"], "taints": taints}
    if not taints:
        del spec["taints"]
    return {**node, "spec": spec}
