"""Taints of nodes, and the pods that tolerate them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form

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
