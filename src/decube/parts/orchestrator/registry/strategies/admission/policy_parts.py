"""What ValidatingAdmissionPolicies and MutatingAdmissionPolicies have in common."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, TypeAlias

from decube.parts.orchestrator.model.api import (
    MutatingAdmissionPolicyBindingSpec,
    MutatingAdmissionPolicySpec,
    ValidatingAdmissionPolicyBindingSpec,
    ValidatingAdmissionPolicySpec,
)
from decube.parts.orchestrator.registry.strategies.admission.choices import (
    default_match_criteria,
    validate_match_criteria,
    validate_rule_with_operations,
)
from decube.parts.orchestrator.registry.strategies.admission.conditions import (
    validate_match_conditions,
)
from decube.parts.orchestrator.validation.formats import subdomain
from decube.parts.orchestrator.validation.metadata import validate_label_selector
from decube.parts.orchestrator.validation.values import validate_enum, validate_required_format

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import MatchResources, ParamRef, Variable
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_PolicySpec: TypeAlias = ValidatingAdmissionPolicySpec | MutatingAdmissionPolicySpec
_BindingSpec: TypeAlias = ValidatingAdmissionPolicyBindingSpec | MutatingAdmissionPolicyBindingSpec
_RULE_FIELDS: Final = ("resourceRules", "excludeResourceRules")
_FAILURE_POLICIES: Final = frozenset({"Fail", "Ignore"})
_CEL_IDENTIFIER: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)


def _default_policy(spec: _PolicySpec) -> None:

    spec.setdefault("failurePolicy", "Fail")
    if spec.get("matchConstraints") is not None:
        default_match_criteria(spec["matchConstraints"], *_RULE_FIELDS)


def _default_binding(spec: _BindingSpec) -> None:

    if spec.get("matchResources") is not None:
        default_match_criteria(spec["matchResources"], *_RULE_FIELDS)


def _validate_policy(spec: _PolicySpec, errors: FieldErrors) -> None:
    """Validate the fields that validating and mutating policies share."""
    validate_enum(spec["failurePolicy"], _FAILURE_POLICIES, "spec.failurePolicy", errors)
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
        _validate_variable(variable, f"spec.variables[{index}]", errors)


def _validate_binding(spec: _BindingSpec, errors: FieldErrors) -> None:
    """Validate the fields that the bindings of validating and mutating policies share."""
    validate_required_format(spec.get("policyName"), subdomain, "spec.policyName", errors)
    if (reference := spec.get("paramRef")) is not None:
        _validate_param_ref(reference, errors)
    if spec.get("matchResources") is not None:
        _validate_match_resources(spec["matchResources"], "spec.matchResources", errors)


def _validate_match_resources(match: MatchResources, path: str, errors: FieldErrors) -> None:
    validate_match_criteria(match, path, errors)
    for name in _RULE_FIELDS:
        for index, rule in enumerate(match.get(name) or ()):
            validate_rule_with_operations(rule, f"{path}.{name}[{index}]", errors)


def _validate_variable(variable: Variable, path: str, errors: FieldErrors) -> None:
    name = variable.get("name") or ""
    if not name.strip():
        errors.required(f"{path}.name", "name is not specified")
    elif not _CEL_IDENTIFIER.fullmatch(name):
        errors.invalid(f"{path}.name", name, "must be a valid CEL identifier")
    if not (variable.get("expression") or "").strip():
        errors.required(f"{path}.expression", "expression is not specified")


def _validate_param_ref(reference: ParamRef, errors: FieldErrors) -> None:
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
