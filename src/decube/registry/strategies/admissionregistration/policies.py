"""The strategies of validating and mutating admission policies, and of their bindings."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kube.api import (
    MutatingAdmissionPolicy,
    MutatingAdmissionPolicyBinding,
    MutatingAdmissionPolicyBindingSpec,
    MutatingAdmissionPolicySpec,
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
    ValidatingAdmissionPolicyBindingSpec,
    ValidatingAdmissionPolicySpec,
)
from decube.kube.validation.formats import qualified_name_error, subdomain
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_enum,
    validate_required_string_format,
)
from decube.registry.strategies.admissionregistration.matching import (
    FAILURE_POLICIES,
    REINVOCATION_POLICIES,
    AdmissionRegistrationBaseStrategy,
    set_match_criteria_defaults,
    validate_match_conditions,
    validate_match_policy_and_selectors,
    validate_rule_with_operations,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import MatchResources, ParamRef, Validation, Variable
    from decube.kube.field_errors import FieldErrorList

_VALIDATION_ACTIONS: Final = frozenset({"Audit", "Deny", "Warn"})
_REASONS: Final = frozenset({"Forbidden", "Invalid", "RequestEntityTooLarge"})
_MUTATING_OPERATIONS: Final = frozenset({"*", "CONNECT", "CREATE", "UPDATE"})
_PATCH_FIELDS: Final = {"ApplyConfiguration": "applyConfiguration", "JSONPatch": "jsonPatch"}
type _PolicySpec = ValidatingAdmissionPolicySpec | MutatingAdmissionPolicySpec
type _BindingSpec = ValidatingAdmissionPolicyBindingSpec | MutatingAdmissionPolicyBindingSpec
_RULE_FIELDS: Final[tuple[Literal["resourceRules", "excludeResourceRules"], ...]] = (
    "resourceRules",
    "excludeResourceRules",
)
_CEL_IDENTIFIER: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)


class ValidatingAdmissionPolicyStrategy(
    AdmissionRegistrationBaseStrategy[ValidatingAdmissionPolicy]
):
    """The strategy of ValidatingAdmissionPolicies."""

    def set_defaults(self, policy: ValidatingAdmissionPolicy) -> None:
        """Default `failurePolicy` and `matchConstraints`."""
        _set_policy_defaults(policy["spec"])

    def validate(self, policy: ValidatingAdmissionPolicy, errors: FieldErrorList) -> None:
        """Validate a ValidatingAdmissionPolicy's spec, without compiling its CEL expressions."""
        spec = policy["spec"]
        _validate_common_policy_fields(spec, errors)
        if not spec.get("validations") and not spec.get("auditAnnotations"):
            detail = "validations or auditAnnotations must contain at least one item"
            errors.required("spec.validations", detail)
            errors.required("spec.auditAnnotations", detail)
        for index, rule in enumerate(spec.get("validations") or ()):
            _validate_cel_validation_rule(rule, f"spec.validations[{index}]", errors)
        _validate_audit_annotations(policy, errors)


class ValidatingAdmissionPolicyBindingStrategy(
    AdmissionRegistrationBaseStrategy[ValidatingAdmissionPolicyBinding]
):
    """The strategy of ValidatingAdmissionPolicyBindings."""

    def set_defaults(self, binding: ValidatingAdmissionPolicyBinding) -> None:
        """Set the defaults of a policy binding's `matchResources`."""
        _set_binding_defaults(binding["spec"])

    def validate(self, binding: ValidatingAdmissionPolicyBinding, errors: FieldErrorList) -> None:
        """Validate `policyName`, `paramRef`, `matchResources` and `validationActions`."""
        spec = binding["spec"]
        _validate_common_binding_fields(spec, errors)
        path, actions = "spec.validationActions", spec.get("validationActions") or []
        for index, action, is_repeated in enumerate_with_duplicate_flag(actions):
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


def _validate_cel_validation_rule(rule: Validation, path: str, errors: FieldErrorList) -> None:
    if not (rule.get("expression") or "").strip():
        errors.required(f"{path}.expression", "expression is not specified")
    for name in ("messageExpression", "message"):
        if rule.get(name) and not rule[name].strip():
            errors.invalid(f"{path}.{name}", rule[name], "must be non-empty if specified")
    if "\n" in (rule.get("message") or "").strip():
        errors.invalid(f"{path}.message", rule["message"], "must not contain line breaks")
    if rule.get("reason") is not None and rule["reason"] not in _REASONS:
        errors.unsupported(f"{path}.reason", rule["reason"], _REASONS)


def _validate_audit_annotations(policy: ValidatingAdmissionPolicy, errors: FieldErrorList) -> None:
    for index, annotation in enumerate(policy["spec"].get("auditAnnotations") or ()):
        annotation_path, key = f"spec.auditAnnotations[{index}]", annotation.get("key") or ""
        if problem := qualified_name_error(f"{policy['metadata'].get('name', '')}/{key}"):
            errors.invalid(f"{annotation_path}.key", key, problem)
        if not (annotation.get("valueExpression") or "").strip():
            errors.required(
                f"{annotation_path}.valueExpression", "valueExpression is not specified"
            )


class MutatingAdmissionPolicyStrategy(AdmissionRegistrationBaseStrategy[MutatingAdmissionPolicy]):
    """The strategy of MutatingAdmissionPolicies."""

    def set_defaults(self, policy: MutatingAdmissionPolicy) -> None:
        """Default `failurePolicy` and `matchConstraints`."""
        _set_policy_defaults(policy["spec"])

    def validate(self, policy: MutatingAdmissionPolicy, errors: FieldErrorList) -> None:
        """Validate a MutatingAdmissionPolicy's spec, without compiling its CEL expressions."""
        spec = policy["spec"]
        _validate_common_policy_fields(spec, errors)
        _reject_delete_in_resource_rules(
            spec.get("matchConstraints"), "spec.matchConstraints", errors
        )
        if not spec.get("mutations"):
            errors.required("spec.mutations", "mutations must contain at least one item")
        for index, mutation in enumerate(spec.get("mutations") or ()):
            _validate_mutation(mutation, f"spec.mutations[{index}]", errors)
        reinvocation = spec.get("reinvocationPolicy")
        if not reinvocation:
            errors.required("spec.reinvocationPolicy")
        elif reinvocation not in REINVOCATION_POLICIES:
            errors.unsupported("spec.reinvocationPolicy", reinvocation, REINVOCATION_POLICIES)


class MutatingAdmissionPolicyBindingStrategy(
    AdmissionRegistrationBaseStrategy[MutatingAdmissionPolicyBinding]
):
    """The strategy of MutatingAdmissionPolicyBindings."""

    def set_defaults(self, binding: MutatingAdmissionPolicyBinding) -> None:
        """Set the defaults of a policy binding's `matchResources`."""
        _set_binding_defaults(binding["spec"])

    def validate(self, binding: MutatingAdmissionPolicyBinding, errors: FieldErrorList) -> None:
        """Validate `policyName`, `paramRef` and `matchResources`."""
        _validate_common_binding_fields(binding["spec"], errors)
        _reject_delete_in_resource_rules(
            binding["spec"].get("matchResources"), "spec.matchResources", errors
        )


def _reject_delete_in_resource_rules(
    match: MatchResources | None, path: str, errors: FieldErrorList
) -> None:
    """Reject DELETE in a mutating policy's resource rules: it has no object to mutate."""
    for rule in (match or {}).get("resourceRules") or ():
        for operation in rule.get("operations") or ():
            if operation not in _MUTATING_OPERATIONS:
                errors.unsupported(
                    f"{path}.resourceRules.operations", operation, _MUTATING_OPERATIONS
                )


def _validate_mutation(mutation: Mapping[str, Any], path: str, errors: FieldErrorList) -> None:
    """Validate that a mutation sets `applyConfiguration` or `jsonPatch`, as `patchType` says."""
    patch_type = mutation.get("patchType")
    if not patch_type:
        errors.required(f"{path}.patchType")
        return
    if patch_type not in _PATCH_FIELDS:
        errors.unsupported(f"{path}.patchType", patch_type, frozenset(_PATCH_FIELDS))
        return
    for name, field in _PATCH_FIELDS.items():
        patch = mutation.get(field)
        if name != patch_type and patch is not None:
            detail = f"must not be specified when patchType is {patch_type}"
            errors.invalid(f"{path}.{field}", f"{{{field}}}", detail)
        elif name == patch_type and patch is None:
            errors.required(f"{path}.{field}", f"must be specified when patchType is {patch_type}")
        elif patch is not None and not patch.get("expression", "").strip():
            errors.required(f"{path}.{field}.expression")


def _set_policy_defaults(spec: _PolicySpec) -> None:

    spec.setdefault("failurePolicy", "Fail")
    if spec.get("matchConstraints") is not None:
        set_match_criteria_defaults(spec["matchConstraints"], *_RULE_FIELDS)


def _set_binding_defaults(spec: _BindingSpec) -> None:

    if spec.get("matchResources") is not None:
        set_match_criteria_defaults(spec["matchResources"], *_RULE_FIELDS)


def _validate_common_policy_fields(spec: _PolicySpec, errors: FieldErrorList) -> None:
    """Validate the fields that validating and mutating policies share."""
    validate_enum(spec["failurePolicy"], FAILURE_POLICIES, "spec.failurePolicy", errors)
    for name in ("apiVersion", "kind") if spec.get("paramKind") is not None else ():
        if not spec["paramKind"].get(name):
            errors.required(f"spec.paramKind.{name}")
    constraints = spec.get("matchConstraints")
    if constraints is None:
        errors.required("spec.matchConstraints")
    else:
        _validate_match_resources(constraints, "spec.matchConstraints", errors)
        if not constraints.get("resourceRules"):
            errors.required("spec.matchConstraints.resourceRules")
    validate_match_conditions(spec.get("matchConditions") or (), "spec.matchConditions", errors)
    for index, variable in enumerate(spec.get("variables") or ()):
        _validate_policy_variable(variable, f"spec.variables[{index}]", errors)


def _validate_common_binding_fields(spec: _BindingSpec, errors: FieldErrorList) -> None:
    """Validate the fields that the bindings of validating and mutating policies share."""
    validate_required_string_format(spec.get("policyName"), subdomain, "spec.policyName", errors)
    if (reference := spec.get("paramRef")) is not None:
        _validate_param_ref(reference, errors)
    if spec.get("matchResources") is not None:
        _validate_match_resources(spec["matchResources"], "spec.matchResources", errors)


def _validate_match_resources(match: MatchResources, path: str, errors: FieldErrorList) -> None:
    validate_match_policy_and_selectors(match, path, errors)
    for name in _RULE_FIELDS:
        for index, rule in enumerate(match.get(name) or ()):
            validate_rule_with_operations(rule, f"{path}.{name}[{index}]", errors)


def _validate_policy_variable(variable: Variable, path: str, errors: FieldErrorList) -> None:
    name = variable.get("name") or ""
    if not name.strip():
        errors.required(f"{path}.name", "name is not specified")
    elif not _CEL_IDENTIFIER.fullmatch(name):
        errors.invalid(f"{path}.name", name, "must be a valid CEL identifier")
    if not (variable.get("expression") or "").strip():
        errors.required(f"{path}.expression", "expression is not specified")


def _validate_param_ref(reference: ParamRef, errors: FieldErrorList) -> None:
    name, selector = reference.get("name"), reference.get("selector")
    path = "spec.paramRef"
    if name and selector is not None:
        for field in ("name", "selector"):
            errors.forbidden(f"{path}.{field}", "name and selector are mutually exclusive")
    if not name and selector is None:
        errors.required(path, "one of name or selector must be specified")
    validate_label_selector(selector, f"{path}.selector", errors)
    action = reference.get("parameterNotFoundAction")
    validate_enum(action, ("Deny", "Allow"), f"{path}.parameterNotFoundAction", errors)
