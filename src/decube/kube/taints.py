"""The well-known taints, and how tolerations match taints."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.selector import Operator, Requirement

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import Node, Taint, Toleration

TAINT_NOT_READY: Final = "node.kubernetes.io/not-ready"
TAINT_UNREACHABLE: Final = "node.kubernetes.io/unreachable"
TAINT_UNSCHEDULABLE: Final = "node.kubernetes.io/unschedulable"
TAINT_MEMORY_PRESSURE: Final = "node.kubernetes.io/memory-pressure"
TAINT_DISK_PRESSURE: Final = "node.kubernetes.io/disk-pressure"
TAINT_PID_PRESSURE: Final = "node.kubernetes.io/pid-pressure"
TAINT_NETWORK_UNAVAILABLE: Final = "node.kubernetes.io/network-unavailable"
TAINT_OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"

_BLOCKING_EFFECTS: Final = ("NoSchedule", "NoExecute")
_NUMERIC_OPERATORS: Final = {"Lt": Operator.LESS, "Gt": Operator.GREATER}


def tolerates_taint(toleration: Toleration, taint: Taint) -> bool:
    """Return whether a toleration matches a taint, like `Toleration.ToleratesTaint`."""
    key, value = taint.get("key", ""), taint.get("value", "")
    if toleration.get("effect", "") not in ("", taint.get("effect")):
        return False
    if toleration.get("key", "") not in ("", key):
        return False
    operator, tolerated_value = toleration.get("operator", ""), toleration.get("value", "")
    if operator in _NUMERIC_OPERATORS:
        requirement = Requirement(key, _NUMERIC_OPERATORS[operator], (tolerated_value,))
        return requirement.matches({key: value})
    return operator == "Exists" or tolerated_value == value


def find_toleration(tolerations: Iterable[Toleration], taint: Taint) -> Toleration | None:
    """Return the first toleration that matches a taint, or None."""
    for toleration in tolerations:
        if tolerates_taint(toleration, taint):
            return toleration
    return None


def untolerated_blocking_taints(
    taints: Iterable[Taint], tolerations: Iterable[Toleration]
) -> list[Taint]:
    """Return the `NoSchedule` and `NoExecute` taints that none of the tolerations matches."""
    tolerations = tuple(tolerations)
    return [
        taint
        for taint in taints
        if taint.get("effect") in _BLOCKING_EFFECTS and find_toleration(tolerations, taint) is None
    ]


def taints_of(node: Node) -> list[Taint]:
    """Return `spec.taints` of a node."""
    return node.get("spec", {}).get("taints", [])


def is_out_of_service(node: Node) -> bool:
    """Return whether a node has the `out-of-service` taint, which marks a non-graceful shutdown."""
    return any(taint["key"] == TAINT_OUT_OF_SERVICE for taint in taints_of(node))
