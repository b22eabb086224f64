"""Facts about nodes: readiness, and the taints that the control plane sets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.conditions import find_condition

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Node

TAINT_NOT_READY: Final = "node.kubernetes.io/not-ready"
TAINT_UNREACHABLE: Final = "node.kubernetes.io/unreachable"


def ready_status(node: Node) -> str:
    """Return the status of the `Ready` condition: "True", "False", "Unknown", or "" without it."""
    return find_condition(node.get("status", {}).get("conditions"), "Ready").get("status", "")
