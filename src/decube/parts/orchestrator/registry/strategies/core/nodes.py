"""Nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.taints import TAINT_NOT_READY
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.duplicates import with_repeats
from decube.parts.orchestrator.validation.resources import check_amount, round_amounts
from decube.parts.orchestrator.validation.taints import EFFECTS
from decube.parts.orchestrator.validation.values import check_choice, check_cidr, check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_AMOUNTS: Final = ("capacity", "allocatable")
_FIXED_RANGE: Final = 'node updates may not change podCIDR except from "" to valid'


class Nodes(CoreRules):
    """The rules of nodes, which register with their status."""

    def set_defaults(self, item: Object) -> None:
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

    def prepare_for_create(self, item: Object) -> None:
        """Keep the status."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a node."""
        # Kubernetes names this wrong place.
        check_taints(item["spec"].get("taints", []), "metadata.taints", causes)
        _check_amounts(item["status"], causes)
        for number, text in enumerate(item["spec"].get("podCIDRs", ())):
            check_cidr(text, f"spec.podCIDRs[{number}]", causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check what stays once it is set."""
        now, old = item["spec"], before["spec"]
        if old.get("podCIDRs") and now.get("podCIDRs") != old["podCIDRs"]:
            causes.forbidden("spec.podCIDRs", _FIXED_RANGE)
        provider = old.get("providerID")
        if provider and now.get("providerID") != provider:
            change = "modified" if now.get("providerID") else "cleared"
            causes.invalid("spec.providerID", None, f"field cannot be {change} once set")

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:  # noqa: ARG002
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


def check_taints(taints: list[Object], at: str, causes: FieldErrors) -> None:
    """Check the taints of a node."""
    seen: set[tuple[str, str]] = set()
    for number, taint in enumerate(taints):
        field = f"{at}[{number}]"
        check_form(taint["key"], formats.qualified_name, f"{field}.key", causes)
        check_form(taint.get("value", ""), formats.label_value, f"{field}.value", causes)
        check_choice(taint["effect"], EFFECTS, f"{field}.effect", causes)
        pair = taint["key"], taint["effect"]
        if pair in seen:
            causes.duplicate(field, taint, "taints must be unique by key and effect pair")
        seen.add(pair)


def keep_pods_away(sent: Object) -> Object:
    """Return a new node as a client sent it, on which no pod starts before it is ready."""
    spec = sent.get("spec") or {}
    taints = spec.get("taints") or [] if isinstance(spec, dict) else None
    if not isinstance(taints, list) or _is_ready(sent.get("status")):
        return sent  # without a list it is refused
    new = {"key": TAINT_NOT_READY, "effect": "NoSchedule"}
    if any(isinstance(one, dict) and new.items() <= one.items() for one in taints):
        return sent
    return {**sent, "spec": {**spec, "taints": [*taints, new]}}


def _is_ready(status: object) -> bool:
    """Return whether a node registers as ready. Then a taint would only be removed again."""
    found = status.get("conditions") if isinstance(status, dict) else None
    ready = {"type": "Ready", "status": "True"}
    return isinstance(found, list) and any(
        isinstance(one, dict) and ready.items() <= one.items() for one in found
    )
