"""Facts about nodes: readiness, and the taints that the control plane sets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.conditions import find_condition

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Node
    from decube.parts.orchestrator.model.metadata import Object

TAINT_NOT_READY: Final = "node.kubernetes.io/not-ready"
TAINT_UNREACHABLE: Final = "node.kubernetes.io/unreachable"


def ready_status(node: Node) -> str:
    """Return the status of the `Ready` condition: "True", "False", "Unknown", or "" without it."""
    return find_condition(node.get("status", {}).get("conditions"), "Ready").get("status", "")


# MERGED Simulated nodes. Their pods have invented addresses and no containers.

PROVIDER: Final = "simulated://"
"""How the `providerID` of such nodes begins."""


def is_simulated(node: Object) -> bool:
    """Return whether a node only pretends to run pods."""
    found: str = node["spec"].get("providerID", "")
    return found.startswith(PROVIDER)
