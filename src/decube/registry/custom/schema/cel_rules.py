"""The checks of a CRD's `x-kubernetes-validations` entries that do not need to compile CEL."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

VALIDATIONS: Final = "x-kubernetes-validations"
_REASONS: Final = (
    "FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"
)  # fmt: skip
_PATH_STEP: Final = re.compile(r"\.([^.\[\]]+)|\['((?:[^'\\]|\\[abfnrtv'\\])*+)'\]")
_ESCAPE: Final = re.compile(r"\\(.)")
_CONTROL_CHARACTERS: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))


def validate_cel_rule_definitions(schema: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the messages, `reason` and `fieldPath` of a schema's `x-kubernetes-validations`."""
    for index, rule in enumerate(schema.get(VALIDATIONS) or ()):
        field = f"{path}.{VALIDATIONS}[{index}]"
        _validate_rule_and_message(rule, field, errors)
        if rule.get("messageExpression", "").isspace():
            detail = "messageExpression must be non-empty if specified"
            errors.required(f"{field}.messageExpression", detail)
        if rule.get("reason", _REASONS[0]) not in _REASONS:
            errors.unsupported(f"{field}.reason", rule["reason"], _REASONS)
        field_path = rule.get("fieldPath", "")
        if field_path and not resolve_field_path(field_path, schema):
            errors.invalid(f"{field}.fieldPath", field_path, "must be a valid path")


def _validate_rule_and_message(rule: Object, path: str, errors: FieldErrorList) -> None:
    expression, message = rule.get("rule", "").strip(), rule.get("message", "")
    if not expression:
        errors.required(f"{path}.rule", "rule is not specified")
    elif message.isspace():
        errors.invalid(f"{path}.message", message, "must be non-empty if specified")
    elif "\n" in message.strip():
        errors.invalid(f"{path}.message", message, "must not contain line breaks")
    elif "\n" in expression and not message:
        errors.required(f"{path}.message", "message must be specified if rule contains line breaks")


def resolve_field_path(field_path: str, schema: Object) -> str:
    """Convert a CEL rule's `fieldPath` to the path for field errors, like `ValidFieldPath`.

    `.labels['a.b']` becomes `labels[a.b]`. Returns "" if the schema has no such field.
    """
    steps, position = [], 0
    while match := _PATH_STEP.match(field_path, position):
        position = match.end()
        name = match[1] or _ESCAPE.sub(
            lambda escape: _CONTROL_CHARACTERS.get(escape[1], escape[1]), match[2]
        )
        properties = schema.get("properties")
        child = properties.get(name) if properties else schema.get("additionalProperties")
        if not isinstance(child, dict):
            return ""
        schema = child
        steps.append(f".{name}" if properties else f"[{name}]")
    return "".join(steps).removeprefix(".") if position == len(field_path) else ""
