"""Taints of nodes, and the pods that tolerate them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.taints import TAINT_NOT_READY
from decube.parts.orchestrator.registry import formats
from decube.parts.orchestrator.registry.strategies.core.values import check_choice, check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_OPERATORS: Final = ("Equal", "Exists")


def check_tolerations(tolerations: list[Object], at: str, causes: FieldErrors) -> None:
    """Check the tolerations of a pod."""
    for number, toleration in enumerate(tolerations):
        field, operator = f"{at}[{number}]", toleration.get("operator", "")
        key, value = toleration.get("key"), toleration.get("value", "")
        if key:
            check_form(key, formats.qualified_name, f"{field}.key", causes)
        elif operator != "Exists":
            text = (
                "operator must be Exists when `key` is empty, which means "
                '"match all values and all keys"'
            )
            causes.invalid(f"{field}.operator", operator, text)
        effect = toleration.get("effect", "")
        if "tolerationSeconds" in toleration and effect != "NoExecute":
            text = "effect must be 'NoExecute' when `tolerationSeconds` is set"
            causes.invalid(f"{field}.effect", effect, text)
        if operator in ("", "Equal"):
            check_form(value, formats.label_value, f"{field}.operator", causes)
        elif operator not in _OPERATORS:
            causes.unsupported(f"{field}.operator", operator, _OPERATORS)
        elif value:
            text = "value must be empty when `operator` is 'Exists'"
            causes.invalid(f"{field}.operator", value, text)
        if effect and effect not in EFFECTS:
            causes.unsupported(f"{field}.effect", effect, EFFECTS)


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
