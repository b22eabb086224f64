"""Nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.duplicates import with_repeats
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.registry.strategies.core.requirements import (
    check_amount,
    round_amounts,
)
from decube.parts.orchestrator.registry.strategies.core.taints import check_taints
from decube.parts.orchestrator.registry.strategies.core.values import check_cidr

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_AMOUNTS: Final = ("capacity", "allocatable")
_FIXED_RANGE: Final = 'node updates may not change podCIDR except from "" to valid'


class Nodes(CoreRules):
    """The rules of nodes, which register with their status."""

    def default(self, item: Object) -> None:
        """Offer everything that a node has, if it does not say what it keeps."""
        status, spec = item["status"], item["spec"]
        if "capacity" in status:
            status.setdefault("allocatable", dict(status["capacity"]))
        for name in _AMOUNTS:
            round_amounts(status.get(name))
        if spec.get("podCIDR"):
            spec.setdefault("podCIDRs", [spec["podCIDR"]])
        elif spec.get("podCIDRs"):
            spec["podCIDR"] = spec["podCIDRs"][0]

    def prepare_create(self, item: Object) -> None:
        """Keep the status."""

    def check(self, item: Object, causes: FieldErrors) -> None:
        """Check a node."""
        # Kubernetes names this wrong place.
        check_taints(item["spec"].get("taints", []), "metadata.taints", causes)
        _check_amounts(item["status"], causes)
        for number, text in enumerate(item["spec"].get("podCIDRs", ())):
            check_cidr(text, f"spec.podCIDRs[{number}]", causes)

    def check_change(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check what stays once it is set."""
        now, old = item["spec"], before["spec"]
        if old.get("podCIDRs") and now.get("podCIDRs") != old["podCIDRs"]:
            causes.forbidden("spec.podCIDRs", _FIXED_RANGE)
        provider = old.get("providerID")
        if provider and now.get("providerID") != provider:
            change = "modified" if now.get("providerID") else "cleared"
            causes.invalid("spec.providerID", None, f"field cannot be {change} once set")

    def check_status(self, item: Object, before: Object, causes: FieldErrors) -> None:  # noqa: ARG002
        """Check the resources and addresses."""
        _check_amounts(item["status"], causes)
        addresses = item["status"].get("addresses", [])
        pairs = ((address["type"], address["address"]) for address in addresses)
        for number, _, is_repeated in with_repeats(pairs):
            if is_repeated:
                causes.duplicate(f"status.addresses[{number}]", addresses[number])


def _check_amounts(status: Object, causes: FieldErrors) -> None:
    for title in _AMOUNTS:
        for name, text in status.get(title, {}).items():
            check_amount(name, text, f"status.{title}.{name}", causes)
