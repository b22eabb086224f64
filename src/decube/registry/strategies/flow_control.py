"""The strategies of FlowSchemas and PriorityLevelConfigurations."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.api import FlowSchema, PriorityLevelConfiguration
from decube.kube.flow_control import (
    CATCH_ALL,
    EXEMPT,
    MANDATORY_NAMES,
    default_flow_schemas,
    default_priority_levels,
)
from decube.kube.validation import formats
from decube.kube.validation.values import validate_enum, validate_string_format
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import LimitResponse, PolicyRulesWithSubjects, QueuingConfiguration
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_QUEUING_DEFAULTS: Final = {"queues": 64, "handSize": 8, "queueLengthLimit": 50}
_PRECEDENCE_MAX: Final = 10_000
_HASH_BITS_MAX: Final = 60
_PERCENT_MAX: Final = 100
_SUBJECT_FIELDS: Final = {"Group": "group", "ServiceAccount": "serviceAccount", "User": "user"}
_VERBS: Final = frozenset(
    {"create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"}
)
_LISTS: Final = {
    "verbs": ("verbs", "verbs must contain at least one value"),
    "apiGroups": ("api groups", "resource rules must supply at least one api group"),
    "resources": ("resources", "resource rules must supply at least one resource"),
    "namespaces": (
        "namespaces",
        "resource rules that are not cluster scoped must supply at least one namespace",
    ),
    "nonResourceURLs": ("non-resource URLs", "nonResourceURLs must contain at least one value"),
}
"""For each list of a rule: what messages call its items, and the error if it is empty."""


class FlowSchemaStrategy(Strategy[FlowSchema]):
    """The strategy of FlowSchemas."""

    def set_defaults(self, schema: FlowSchema) -> None:
        """Default `matchingPrecedence`."""
        _default_zero_valued_fields(schema["spec"], {"matchingPrecedence": 1000})

    def validate(self, schema: FlowSchema, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidateFlowSchema`."""
        name, spec = schema["metadata"].get("name", ""), schema["spec"]
        precedence, path = spec["matchingPrecedence"], "spec.matchingPrecedence"
        if precedence <= 0:
            errors.invalid(path, precedence, "must be a positive value")
        elif precedence > _PRECEDENCE_MAX:
            errors.invalid(path, precedence, f"must not be greater than {_PRECEDENCE_MAX}")
        elif precedence == 1 and name != EXEMPT:
            detail = "only the schema named 'exempt' may have matchingPrecedence 1"
            errors.invalid(path, precedence, detail)
        method, methods = spec.get("distinguisherMethod"), ("ByNamespace", "ByUser")
        if method is not None and method.get("type") not in methods:
            errors.unsupported("spec.distinguisherMethod.type", method, methods)
        path = "spec.priorityLevelConfiguration.name"
        if level := spec.get("priorityLevelConfiguration", {}).get("name"):
            validate_string_format(level, formats.subdomain, path, errors)
        else:
            errors.required(path, "must reference a priority level")
        for index, rule in enumerate(spec.get("rules") or ()):
            _validate_flow_schema_rule(rule, f"spec.rules[{index}]", errors)
        if name in MANDATORY_NAMES and spec != default_flow_schemas()[name]:
            errors.invalid("spec", spec, f"spec of '{name}' must equal the fixed value")


def _validate_flow_schema_rule(
    rule: PolicyRulesWithSubjects, path: str, errors: FieldErrorList
) -> None:
    if not rule.get("subjects"):
        errors.required(f"{path}.subjects", "subjects must contain at least one value")
    for index, subject in enumerate(rule.get("subjects") or ()):
        _validate_flow_schema_subject(subject, f"{path}.subjects[{index}]", errors)
    if not rule.get("resourceRules") and not rule.get("nonResourceRules"):
        detail = "at least one of resourceRules and nonResourceRules has to be non-empty"
        errors.required(path, detail)
    for index, resources in enumerate(rule.get("resourceRules") or ()):
        fields = ["verbs", "apiGroups", "resources"]
        if resources.get("namespaces") or not resources.get("clusterScope"):
            fields.append("namespaces")
        _validate_policy_rule_lists(resources, fields, f"{path}.resourceRules[{index}]", errors)
    for index, urls in enumerate(rule.get("nonResourceRules") or ()):
        fields = ["verbs", "nonResourceURLs"]
        _validate_policy_rule_lists(urls, fields, f"{path}.nonResourceRules[{index}]", errors)


def _validate_flow_schema_subject(
    subject: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    kind = subject.get("kind", "")
    if kind not in _SUBJECT_FIELDS:
        errors.unsupported(f"{path}.kind", kind, _SUBJECT_FIELDS)
        return
    for other_kind, field in _SUBJECT_FIELDS.items():
        field_path, named = f"{path}.{field}", subject.get(field)
        if other_kind != kind:
            if named is not None:
                detail = f"{field} is forbidden when subject kind is not '{other_kind}'"
                errors.forbidden(field_path, detail)
        elif named is None:
            errors.required(field_path, f"{field} is required when subject kind is '{kind}'")
        elif not named.get("name"):
            errors.required(f"{field_path}.name")
        elif kind == "ServiceAccount" and not named.get("namespace"):
            errors.required(f"{field_path}.namespace", "must specify namespace for service account")


def _validate_policy_rule_lists(
    rule: Mapping[str, Any], fields: list[str], path: str, errors: FieldErrorList
) -> None:
    for field in fields:
        (noun, if_empty), values, field_path = _LISTS[field], rule.get(field), f"{path}.{field}"
        if not values:
            errors.required(field_path, if_empty)
        elif "*" in values:
            if len(values) > 1:
                detail = f"if '*' is present, must not specify other {noun}"
                errors.invalid(field_path, values, detail)
        elif field == "verbs" and not _VERBS.issuperset(values):
            errors.unsupported(field_path, values, _VERBS)


class PriorityLevelConfigurationStrategy(Strategy[PriorityLevelConfiguration]):
    """The strategy of PriorityLevelConfigurations."""

    def set_defaults(self, level: PriorityLevelConfiguration) -> None:
        """Default `nominalConcurrencyShares` and the queuing configuration of a priority level."""
        spec = level["spec"]
        for limits, shares in ((spec.get("exempt"), 0), (spec.get("limited"), 30)):
            if limits is not None:
                if limits.get("nominalConcurrencyShares") is None:
                    limits["nominalConcurrencyShares"] = shares
                limits.setdefault("lendablePercent", 0)
        queuing = spec.get("limited", {}).get("limitResponse", {}).get("queuing")
        if queuing is not None:
            _default_zero_valued_fields(queuing, _QUEUING_DEFAULTS)

    def validate(self, level: PriorityLevelConfiguration, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidatePriorityLevelConfiguration`."""
        name, spec = level["metadata"].get("name", ""), level["spec"]
        level_type = spec.get("type", "")
        if (name == EXEMPT) != (level_type == "Exempt"):
            detail = "must be 'Exempt' if and only if `name` is 'exempt'"
            errors.invalid("spec.type", level_type, detail)
        validate_enum(level_type, ("Exempt", "Limited"), "spec.type", errors)
        if level_type == "Exempt":
            if "limited" in spec:
                errors.forbidden("spec.limited", "must be nil if the type is not Limited")
            _validate_concurrency_shares_and_limits(spec.get("exempt", {}), "spec.exempt", errors)
        elif level_type == "Limited":
            if "exempt" in spec:
                errors.forbidden("spec.exempt", "must be nil if the type is Limited")
            if (limited := spec.get("limited")) is None:
                errors.required("spec.limited", "must not be empty when type is Limited")
            else:
                _validate_concurrency_shares_and_limits(limited, "spec.limited", errors)
                _validate_limit_response(limited.get("limitResponse", {}), errors)
        if name == CATCH_ALL and spec != default_priority_levels()[name]:
            errors.invalid("spec", spec, f"spec of '{name}' must equal the fixed value")


def _validate_concurrency_shares_and_limits(
    limits: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    if (shares := limits.get("nominalConcurrencyShares", 0)) < 0:
        errors.invalid(f"{path}.nominalConcurrencyShares", shares, "must be a non-negative integer")
    if not 0 <= (lendable := limits.get("lendablePercent", 0)) <= _PERCENT_MAX:
        errors.invalid(f"{path}.lendablePercent", lendable, "must be between 0 and 100, inclusive")
    if (borrowing := limits.get("borrowingLimitPercent", 0)) < 0:
        detail = "if specified, must be a non-negative integer"
        errors.invalid(f"{path}.borrowingLimitPercent", borrowing, detail)


def _validate_limit_response(response: LimitResponse, errors: FieldErrorList) -> None:
    path, queuing = "spec.limited.limitResponse", response.get("queuing")
    validate_enum(response.get("type"), ("Queue", "Reject"), f"{path}.type", errors)
    if response.get("type") == "Reject" and queuing is not None:
        detail = "must be nil if limited.limitResponse.type is not Limited"
        errors.forbidden(f"{path}.queuing", detail)
    elif response.get("type") == "Queue":
        if queuing is None:
            detail = "must not be empty if limited.limitResponse.type is Limited"
            errors.required(f"{path}.queuing", detail)
        else:
            _validate_queuing_configuration(queuing, f"{path}.queuing", errors)


def _validate_queuing_configuration(
    queuing: QueuingConfiguration, path: str, errors: FieldErrorList
) -> None:
    for field, value in cast("Mapping[str, int]", queuing).items():
        if value <= 0:
            errors.invalid(f"{path}.{field}", value, "must be positive")
    queues, hand_size, path = queuing["queues"], queuing["handSize"], f"{path}.handSize"
    if hand_size <= 0:
        return
    if hand_size > queues:
        errors.invalid(path, hand_size, f"should not be greater than queues ({queues})")
    elif math.log2(queues) * hand_size > _HASH_BITS_MAX:
        subject = f"required entropy bits of deckSize {queues} and handSize {hand_size}"
        errors.invalid(path, hand_size, f"{subject} should not be greater than {_HASH_BITS_MAX}")


def _default_zero_valued_fields(struct: Mapping[str, object], defaults: Mapping[str, int]) -> None:
    cast("Object", struct).update(
        {name: value for name, value in defaults.items() if not struct.get(name)}
    )
