"""Facts about nodes: readiness, well-known labels, and whether a node is simulated."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.conditions import find_condition

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Node

LABEL_HOSTNAME: Final = "kubernetes.io/hostname"
LABEL_ZONE: Final = "topology.kubernetes.io/zone"
SIMULATED_PROVIDER: Final = "simulated://"
"""The prefix of `spec.providerID` on simulated nodes."""


def ready_status(node: Node) -> str:
    """Return the status of the `Ready` condition: "True", "False", "Unknown", or "" without it."""
    return find_condition(node.get("status", {}).get("conditions"), "Ready").get("status", "")


def is_simulated(node: Node) -> bool:
    """Return whether a node is simulated: it reports pod statuses but runs no containers."""
    return node["spec"].get("providerID", "").startswith(SIMULATED_PROVIDER)
