"""The rules of ValidatingAdmissionPolicies and their bindings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.admission.policy_parts import (
    check_binding,
    check_policy,
    default_binding,
    default_policy,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation.duplicates import with_repeats
from decube.parts.orchestrator.validation.formats import qualified_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_ACTIONS: Final = frozenset({"Audit", "Deny", "Warn"})
_REASONS: Final = frozenset({"Forbidden", "Invalid", "RequestEntityTooLarge"})


class ValidatingPolicies(Strategy):
    """Rules in CEL for requests."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_policy(item["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check all but the expressions."""
        spec = item["spec"]
        check_policy(spec, causes)
        if not spec.get("validations") and not spec.get("auditAnnotations"):
            text = "validations or auditAnnotations must contain at least one item"
            causes.required("spec.validations", text)
            causes.required("spec.auditAnnotations", text)
        for number, rule in enumerate(spec.get("validations") or ()):
            _check_validation(rule, f"spec.validations[{number}]", causes)
        _check_annotations(item, causes)


class Bindings(Strategy):
    """For which requests a policy is used, and what follows."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_binding(item["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        check_binding(spec, causes)
        field, actions = "spec.validationActions", spec.get("validationActions") or []
        for number, action, is_repeated in with_repeats(actions):
            if action not in _ACTIONS:
                causes.unsupported(f"{field}[{number}]", action, _ACTIONS)
            if is_repeated:
                causes.duplicate(f"{field}[{number}]", action)
        if {"Deny", "Warn"} <= set(actions):
            text = (
                "must not contain both Deny and Warn (repeating the same validation failure "
                "information in the API response and headers serves no purpose)"
            )
            causes.invalid(field, actions, text)
        if not actions:
            causes.required(field, "at least one validation action is required")


def _check_validation(rule: Object, at: str, causes: FieldErrors) -> None:
    if not (rule.get("expression") or "").strip():
        causes.required(f"{at}.expression", "expression is not specified")
    for name in ("messageExpression", "message"):
        if rule.get(name) and not rule[name].strip():
            causes.invalid(f"{at}.{name}", rule[name], "must be non-empty if specified")
    if "\n" in (rule.get("message") or "").strip():
        causes.invalid(f"{at}.message", rule["message"], "must not contain line breaks")
    if rule.get("reason") is not None and rule["reason"] not in _REASONS:
        causes.unsupported(f"{at}.reason", rule["reason"], _REASONS)


def _check_annotations(item: Object, causes: FieldErrors) -> None:
    for number, note in enumerate(item["spec"].get("auditAnnotations") or ()):
        at, key = f"spec.auditAnnotations[{number}]", note.get("key") or ""
        if fault := qualified_name(f"{item['metadata'].get('name', '')}/{key}"):
            causes.invalid(f"{at}.key", key, fault)
        if not (note.get("valueExpression") or "").strip():
            causes.required(f"{at}.valueExpression", "valueExpression is not specified")
