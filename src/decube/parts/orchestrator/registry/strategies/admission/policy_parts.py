"""What ValidatingAdmissionPolicies and MutatingAdmissionPolicies have in common."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.admission.choices import (
    check_choice,
    check_rule,
    default_choice,
)
from decube.parts.orchestrator.registry.strategies.admission.conditions import check_conditions
from decube.parts.orchestrator.validation.formats import subdomain
from decube.parts.orchestrator.validation.selectors import check_selector
from decube.parts.orchestrator.validation.values import check_choice as check_value
from decube.parts.orchestrator.validation.values import check_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_RULES: Final = ("resourceRules", "excludeResourceRules")
_FAILURES: Final = frozenset({"Fail", "Ignore"})
_IDENTIFIER: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)


def default_policy(spec: Object) -> None:
    """Set the defaults of a policy."""
    spec.setdefault("failurePolicy", "Fail")
    if spec.get("matchConstraints") is not None:
        default_choice(spec["matchConstraints"], *_RULES)


def default_binding(spec: Object) -> None:
    """Set the defaults of a binding."""
    if spec.get("matchResources") is not None:
        default_choice(spec["matchResources"], *_RULES)


def check_policy(spec: Object, causes: FieldErrors) -> None:
    """Check for which requests a policy is, and its variables."""
    check_value(spec["failurePolicy"], _FAILURES, "spec.failurePolicy", causes)
    for name in ("apiVersion", "kind") if spec.get("paramKind") is not None else ():
        if not spec["paramKind"].get(name):
            causes.required(f"spec.paramKind.{name}")
    constraints = spec.get("matchConstraints")
    if constraints is None:
        causes.required("spec.matchConstraints")
    else:
        _check_match(constraints, "spec.matchConstraints", causes)
        if not constraints.get("resourceRules"):
            causes.required("spec.matchConstraints.resourceRules")
    check_conditions(spec.get("matchConditions") or (), "spec.matchConditions", causes)
    for number, variable in enumerate(spec.get("variables") or ()):
        _check_variable(variable, f"spec.variables[{number}]", causes)


def check_binding(spec: Object, causes: FieldErrors) -> None:
    """Check for which requests a binding is, and its parameters."""
    check_name(spec.get("policyName"), subdomain, "spec.policyName", causes)
    if (reference := spec.get("paramRef")) is not None:
        _check_reference(reference, causes)
    if spec.get("matchResources") is not None:
        _check_match(spec["matchResources"], "spec.matchResources", causes)


def _check_match(match: Object, at: str, causes: FieldErrors) -> None:
    check_choice(match, at, causes)
    for name in _RULES:
        for number, rule in enumerate(match.get(name) or ()):
            check_rule(rule, f"{at}.{name}[{number}]", causes)


def _check_variable(variable: Object, at: str, causes: FieldErrors) -> None:
    name = variable.get("name") or ""
    if not name.strip():
        causes.required(f"{at}.name", "name is not specified")
    elif not _IDENTIFIER.fullmatch(name):
        causes.invalid(f"{at}.name", name, "must be a valid CEL identifier")
    if not (variable.get("expression") or "").strip():
        causes.required(f"{at}.expression", "expression is not specified")


def _check_reference(reference: Object, causes: FieldErrors) -> None:
    name, selector = reference.get("name"), reference.get("selector")
    at = "spec.paramRef"
    if name and selector is not None:
        for field in ("name", "selector"):
            causes.forbidden(f"{at}.{field}", "name and selector are mutually exclusive")
    if not name and selector is None:
        causes.required(at, "one of name or selector must be specified")
    check_selector(selector, f"{at}.selector", causes)
    action = reference.get("parameterNotFoundAction")
    check_value(action, ("Deny", "Allow"), f"{at}.parameterNotFoundAction", causes)
