"""Simulated nodes. Their pods have invented addresses and no containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

PROVIDER: Final = "simulated://"
"""How the `providerID` of such nodes begins."""


def is_simulated(node: Object) -> bool:
    """Return whether a node only pretends to run pods."""
    found: str = node["spec"].get("providerID", "")
    return found.startswith(PROVIDER)
