"""Checks of label selectors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.metadata import check_labels
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_WITH_VALUES: Final = ("In", "NotIn")
_WITHOUT_VALUES: Final = ("Exists", "DoesNotExist")
_COMPARISONS: Final = ("Gt", "Lt")


def check_selector(selector: Object | None, field: str, causes: FieldErrors) -> None:
    """Check a label selector, with `matchLabels` and `matchExpressions`."""
    if not selector:
        return
    check_labels(selector.get("matchLabels"), f"{field}.matchLabels", causes)
    for number, requirement in enumerate(selector.get("matchExpressions", ())):
        check_requirement(requirement, f"{field}.matchExpressions[{number}]", causes)


def check_requirement(
    requirement: dict[str, Any],
    field: str,
    causes: FieldErrors,
    *,
    is_of_nodes: bool = False,
    has_free_values: bool = False,
) -> None:
    """Check one condition. Those of nodes can also compare numbers."""
    operator, values = requirement.get("operator"), requirement.get("values", ())
    if operator in _WITH_VALUES:
        if not values:
            text = "must be specified when `operator` is 'In' or 'NotIn'"
            causes.required(f"{field}.values", text)
    elif operator in _WITHOUT_VALUES:
        if values:
            text = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
            causes.forbidden(f"{field}.values", text)
    elif is_of_nodes and operator in _COMPARISONS:
        if len(values) != 1:
            text = "must be specified single value when `operator` is 'Lt' or 'Gt'"
            causes.required(f"{field}.values", text)
    else:
        causes.invalid(f"{field}.operator", operator or "", "not a valid selector operator")
    check_form(requirement.get("key", ""), formats.qualified_name, f"{field}.key", causes)
    for number, value in enumerate(() if has_free_values else values):
        check_form(value, formats.label_value, f"{field}.values[{number}]", causes)
