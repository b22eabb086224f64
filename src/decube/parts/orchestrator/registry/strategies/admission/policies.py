"""The strategies of validating and mutating admission policies, and of their bindings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
)
from decube.parts.orchestrator.registry.strategies.admission.policy_parts import (
    _default_binding,
    _default_policy,
    _validate_binding,
    _validate_policy,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation.formats import qualified_name
from decube.parts.orchestrator.validation.values import enumerate_duplicates

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        Validation,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_VALIDATION_ACTIONS: Final = frozenset({"Audit", "Deny", "Warn"})
_REASONS: Final = frozenset({"Forbidden", "Invalid", "RequestEntityTooLarge"})


class ValidatingAdmissionPolicyStrategy(Strategy[ValidatingAdmissionPolicy]):
    """The strategy of ValidatingAdmissionPolicies."""

    def set_defaults(self, policy: ValidatingAdmissionPolicy) -> None:
        """Default `failurePolicy` and `matchConstraints`."""
        _default_policy(policy["spec"])

    def validate(self, policy: ValidatingAdmissionPolicy, errors: FieldErrors) -> None:
        """Validate the spec, without compiling its CEL expressions."""
        spec = policy["spec"]
        _validate_policy(spec, errors)
        if not spec.get("validations") and not spec.get("auditAnnotations"):
            detail = "validations or auditAnnotations must contain at least one item"
            errors.required("spec.validations", detail)
            errors.required("spec.auditAnnotations", detail)
        for index, rule in enumerate(spec.get("validations") or ()):
            _validate_validation_rule(rule, f"spec.validations[{index}]", errors)
        _validate_audit_annotations(policy, errors)


class ValidatingAdmissionPolicyBindingStrategy(Strategy[ValidatingAdmissionPolicyBinding]):
    """The strategy of ValidatingAdmissionPolicyBindings."""

    def set_defaults(self, binding: ValidatingAdmissionPolicyBinding) -> None:
        """Default `matchResources`."""
        _default_binding(binding["spec"])

    def validate(self, binding: ValidatingAdmissionPolicyBinding, errors: FieldErrors) -> None:
        """Validate `policyName`, `paramRef`, `matchResources` and `validationActions`."""
        spec = binding["spec"]
        _validate_binding(spec, errors)
        path, actions = "spec.validationActions", spec.get("validationActions") or []
        for index, action, is_repeated in enumerate_duplicates(actions):
            if action not in _VALIDATION_ACTIONS:
                errors.unsupported(f"{path}[{index}]", action, _VALIDATION_ACTIONS)
            if is_repeated:
                errors.duplicate(f"{path}[{index}]", action)
        if {"Deny", "Warn"} <= set(actions):
            detail = (
                "must not contain both Deny and Warn (repeating the same validation failure "
                "information in the API response and headers serves no purpose)"
            )
            errors.invalid(path, actions, detail)
        if not actions:
            errors.required(path, "at least one validation action is required")


def _validate_validation_rule(rule: Validation, path: str, errors: FieldErrors) -> None:
    if not (rule.get("expression") or "").strip():
        errors.required(f"{path}.expression", "expression is not specified")
    for name in ("messageExpression", "message"):
        if rule.get(name) and not rule[name].strip():
            errors.invalid(f"{path}.{name}", rule[name], "must be non-empty if specified")
    if "\n" in (rule.get("message") or "").strip():
        errors.invalid(f"{path}.message", rule["message"], "must not contain line breaks")
    if rule.get("reason") is not None and rule["reason"] not in _REASONS:
        errors.unsupported(f"{path}.reason", rule["reason"], _REASONS)


def _validate_audit_annotations(policy: ValidatingAdmissionPolicy, errors: FieldErrors) -> None:
    for index, annotation in enumerate(policy["spec"].get("auditAnnotations") or ()):
        annotation_path, key = f"spec.auditAnnotations[{index}]", annotation.get("key") or ""
        if problem := qualified_name(f"{policy['metadata'].get('name', '')}/{key}"):
            errors.invalid(f"{annotation_path}.key", key, problem)
        if not (annotation.get("valueExpression") or "").strip():
            errors.required(
                f"{annotation_path}.valueExpression", "valueExpression is not specified"
            )
