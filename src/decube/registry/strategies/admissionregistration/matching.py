"""The fields by which webhooks and policies match requests: rules, selectors, conditions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.validation.formats import qualified_name_error
from decube.kube.validation.metadata import validate_label_selector
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kube.api import MatchCondition
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

FAILURE_POLICIES: Final = frozenset({"Fail", "Ignore"})
REINVOCATION_POLICIES: Final = frozenset({"IfNeeded", "Never"})
_SELECTORS: Final = ("namespaceSelector", "objectSelector")
_OPERATIONS: Final = frozenset({"*", "CREATE", "UPDATE", "DELETE", "CONNECT"})
_SCOPES: Final = frozenset({"*", "Cluster", "Namespaced"})
_MATCH_POLICIES: Final = frozenset({"Exact", "Equivalent"})
_MATCH_CONDITIONS_MAX: Final = 64


class AdmissionRegistrationBaseStrategy[ObjectT = Any](Strategy[ObjectT]):
    """The base strategy of webhook configurations, admission policies and their bindings."""

    requires_resource_version = True
    allows_plain_finalizers = True


def set_match_criteria_defaults(criteria: Mapping[str, Any], *rule_fields: str) -> None:
    """Default a webhook's or policy's `matchPolicy`, its selectors, and each rule's `scope`."""
    cast("Object", criteria).setdefault("matchPolicy", "Equivalent")
    for name in _SELECTORS:
        cast("Object", criteria).setdefault(name, {})
    for name in rule_fields:
        for rule in criteria.get(name) or ():
            rule.setdefault("scope", "*")


def validate_match_policy_and_selectors(
    criteria: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    """Validate `matchPolicy`, `namespaceSelector` and `objectSelector`."""
    if criteria.get("matchPolicy", "Exact") not in _MATCH_POLICIES:
        errors.unsupported(f"{path}.matchPolicy", criteria["matchPolicy"], _MATCH_POLICIES)
    for name in _SELECTORS:
        validate_label_selector(criteria.get(name), f"{path}.{name}", errors)


def validate_rule_with_operations(
    rule: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    """Validate the operations, groups, versions, resources and scope of an admission rule."""
    operations = rule.get("operations") or []
    if not operations:
        errors.required(f"{path}.operations")
    _validate_wildcard_is_exclusive(operations, f"{path}.operations", "operations", errors)
    for index, operation in enumerate(operations):
        if operation not in _OPERATIONS:
            errors.unsupported(f"{path}.operations[{index}]", operation, _OPERATIONS)
    for name, description in (("apiGroups", "API groups"), ("apiVersions", "API versions")):
        if not rule.get(name):
            errors.required(f"{path}.{name}")
        _validate_wildcard_is_exclusive(rule.get(name) or [], f"{path}.{name}", description, errors)
    for index, version in enumerate(rule.get("apiVersions") or ()):
        if not version:
            errors.required(f"{path}.apiVersions[{index}]")
    _validate_rule_resources(rule.get("resources") or [], f"{path}.resources", errors)
    if rule.get("scope", "*") not in _SCOPES:
        errors.unsupported(f"{path}.scope", rule["scope"], _SCOPES)


def _validate_wildcard_is_exclusive(
    values: list[str], path: str, description: str, errors: FieldErrorList
) -> None:
    if len(values) > 1 and "*" in values:
        errors.invalid(path, values, f"if '*' is present, must not specify other {description}")


def _validate_rule_resources(resources: list[str], path: str, errors: FieldErrorList) -> None:
    """Validate a rule's `resources`: no entry may be covered by a wildcard entry."""
    if not resources:
        errors.required(path)
    seen: set[str] = set()
    for index, resource in enumerate(resources):
        resource_path = f"{path}[{index}]"
        name, slash, subresource = resource.partition("/")
        if not resource:
            errors.required(resource_path)
        if not slash:
            continue
        for wildcard in (f"{name}/*", f"*/{subresource}"):
            if wildcard in seen:
                errors.invalid(
                    resource_path,
                    resource,
                    f"if '{wildcard}' is present, must not specify {resource}",
                )
        seen.add(resource)
    if len(resources) > 1 and "*/*" in resources:
        detail = "if '*/*' is present, must not specify other resources"
        errors.invalid(path, resources, detail)
    if "*" in resources and any("/" not in name and name != "*" for name in resources):
        detail = "if '*' is present, must not specify other resources without subresources"
        errors.invalid(path, resources, detail)


def validate_match_conditions(
    conditions: Sequence[MatchCondition], path: str, errors: FieldErrorList
) -> None:
    """Validate `matchConditions`, without compiling their CEL expressions."""
    if len(conditions) > _MATCH_CONDITIONS_MAX:
        errors.too_many(path, len(conditions), _MATCH_CONDITIONS_MAX)
        return
    names = set()
    for index, condition in enumerate(conditions):
        condition_path, name = f"{path}[{index}]", condition.get("name") or ""
        if not (condition.get("expression") or "").strip():
            errors.required(f"{condition_path}.expression")
        if not name:
            errors.required(f"{condition_path}.name")
        elif problem := qualified_name_error(name):
            errors.invalid(f"{condition_path}.name", name, problem)
        if name and name in names:
            errors.duplicate(f"{condition_path}.name", name)
        names.add(name)
