"""Validation of a pod's scheduling constraints: affinity, topology spread and tolerations."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_label_selector, validate_selector_requirement
from decube.kube.validation.values import validate_string_format

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import (
        Affinity,
        NodeSelector,
        NodeSelectorRequirement,
        NodeSelectorTerm,
        PodAffinityTerm,
        PodSpec,
        Toleration,
        TopologySpreadConstraint,
    )
    from decube.kube.field_errors import FieldErrorList

REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
POD_AFFINITIES: Final[tuple[Literal["podAffinity", "podAntiAffinity"], ...]] = (
    "podAffinity",
    "podAntiAffinity",
)
_WEIGHT_MAX: Final = 100
_UNSATISFIABLE_ACTIONS: Final = frozenset({"DoNotSchedule", "ScheduleAnyway"})
_NODE_INCLUSION_POLICIES: Final = frozenset({"Honor", "Ignore"})
KEY_IN_BOTH_LISTS: Final = "exists in both matchLabelKeys and mismatchLabelKeys"
_POSITIVE: Final = "must be greater than zero"
TAINT_EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_TOLERATION_OPERATORS: Final = ("Equal", "Exists")


def validate_affinity(affinity: Affinity, path: str, errors: FieldErrorList) -> None:
    """Validate a pod's node affinity, pod affinity and pod anti-affinity."""
    if node_affinity := affinity.get("nodeAffinity"):
        affinity_path = f"{path}.nodeAffinity"
        if REQUIRED in node_affinity:
            validate_node_selector(node_affinity[REQUIRED], f"{affinity_path}.{REQUIRED}", errors)
        for index, preferred in enumerate(node_affinity.get(PREFERRED, ())):
            term_path = f"{affinity_path}.{PREFERRED}[{index}]"
            _validate_affinity_weight(preferred["weight"], term_path, errors)
            _validate_node_selector_term(
                preferred["preference"], f"{term_path}.preference", errors, allow_any_value=True
            )
    for name in POD_AFFINITIES:
        pod_affinity, affinity_path = affinity.get(name, {}), f"{path}.{name}"
        for index, term in enumerate(pod_affinity.get(REQUIRED, ())):
            _validate_pod_affinity_term(term, f"{affinity_path}.{REQUIRED}[{index}]", errors)
        for index, weighted in enumerate(pod_affinity.get(PREFERRED, ())):
            term_path = f"{affinity_path}.{PREFERRED}[{index}]"
            _validate_affinity_weight(weighted["weight"], term_path, errors)
            _validate_pod_affinity_term(
                weighted["podAffinityTerm"], f"{term_path}.podAffinityTerm", errors
            )


def validate_node_selector(selector: NodeSelector, path: str, errors: FieldErrorList) -> None:
    """Validate the terms of a required node affinity, like `ValidateNodeSelector`."""
    if not selector["nodeSelectorTerms"]:
        detail = "must have at least one node selector term"
        errors.required(f"{path}.nodeSelectorTerms", detail)
    for index, term in enumerate(selector["nodeSelectorTerms"] or ()):
        _validate_node_selector_term(term, f"{path}.nodeSelectorTerms[{index}]", errors)


def validate_node_affinity_only_narrowed(
    new: PodSpec, old: PodSpec, errors: FieldErrorList
) -> None:
    """Validate that an update only narrows the node affinity of a pod with scheduling gates.

    Like `validateNodeAffinityMutation`.
    """
    terms, old_terms = (
        spec.get("affinity", {}).get("nodeAffinity", {}).get(REQUIRED, {}).get("nodeSelectorTerms")
        or []
        for spec in (new, old)
    )
    path = f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms"
    if old_terms and len(terms) != len(old_terms):
        detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        errors.invalid(path, terms, detail)
        return
    for index, (term, old_term) in enumerate(zip(terms, old_terms, strict=False)):
        if (term and not old_term) or any(
            requirements[: len(old_requirements)] != old_requirements
            for requirements, old_requirements in (
                (term.get("matchExpressions", []), old_term.get("matchExpressions", [])),
                (term.get("matchFields", []), old_term.get("matchFields", [])),
            )
        ):
            detail = "only additions are allowed (no mutations or deletions)"
            errors.invalid(f"{path}[{index}]", term, detail)


def _validate_affinity_weight(weight: int, path: str, errors: FieldErrorList) -> None:
    if not 0 < weight <= _WEIGHT_MAX:
        errors.invalid(f"{path}.weight", weight, f"must be in the range 1-{_WEIGHT_MAX}")


def _validate_node_selector_term(
    term: NodeSelectorTerm, path: str, errors: FieldErrorList, *, allow_any_value: bool = False
) -> None:
    for index, requirement in enumerate(term.get("matchExpressions", ())):
        field_path = f"{path}.matchExpressions[{index}]"
        validate_selector_requirement(
            requirement, field_path, errors, is_node_selector=True, allow_any_value=allow_any_value
        )
    for index, requirement in enumerate(term.get("matchFields", ())):
        _validate_match_fields_requirement(requirement, f"{path}.matchFields[{index}]", errors)


def _validate_match_fields_requirement(
    requirement: NodeSelectorRequirement, path: str, errors: FieldErrorList
) -> None:
    values = requirement.get("values", ())
    if requirement["operator"] not in ("In", "NotIn"):
        detail = "not a valid selector operator"
        errors.invalid(f"{path}.operator", requirement["operator"], detail)
    elif len(values) != 1:
        detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        errors.required(f"{path}.values", detail)
    if requirement["key"] != "metadata.name":
        errors.invalid(f"{path}.key", requirement["key"], "not a valid field selector key")
        return
    for index, value in enumerate(values):
        validate_string_format(value, formats.subdomain, f"{path}.values[{index}]", errors)


def _validate_pod_affinity_term(term: PodAffinityTerm, path: str, errors: FieldErrorList) -> None:
    validate_label_selector(term.get("labelSelector"), f"{path}.labelSelector", errors)
    validate_label_selector(term.get("namespaceSelector"), f"{path}.namespaceSelector", errors)
    for namespace in term.get("namespaces", ()):
        validate_string_format(namespace, formats.dns_label_error, f"{path}.namespace", errors)
    for name in ("matchLabelKeys", "mismatchLabelKeys"):
        _validate_match_label_keys(term, name, path, errors)
    mismatch_keys = set(term.get("mismatchLabelKeys", ()))
    for index, key in enumerate(term.get("matchLabelKeys", ())):
        if key in mismatch_keys:
            errors.invalid(f"{path}.matchLabelKeys[{index}]", key, KEY_IN_BOTH_LISTS)
    if not term["topologyKey"]:
        errors.required(f"{path}.topologyKey", "can not be empty")
    validate_string_format(
        term["topologyKey"], formats.qualified_name_error, f"{path}.topologyKey", errors
    )


def _validate_match_label_keys(
    term: Mapping[str, Any], keys_field: str, path: str, errors: FieldErrorList
) -> None:
    """Validate `matchLabelKeys` or `mismatchLabelKeys` of an affinity term or spread constraint."""
    keys = term.get(keys_field, ())
    if keys and "labelSelector" not in term:
        errors.forbidden(
            f"{path}.{keys_field}", "must not be specified when labelSelector is not set"
        )
        return
    selector = term.get("labelSelector", {})
    selected = Counter(requirement["key"] for requirement in selector.get("matchExpressions", ()))
    selected.update(selector.get("matchLabels", {}).keys())
    for index, key in enumerate(keys):
        validate_string_format(
            key, formats.qualified_name_error, f"{path}.{keys_field}[{index}]", errors
        )
        # `prepare_pod_for_create` has added the key to the selector once.
        if keys_field == "matchLabelKeys" and selected[key] > 1:
            detail = "exists in both matchLabelKeys and labelSelector"
            errors.invalid(f"{path}[{index}]", key, detail)


def validate_topology_spread_constraints(
    constraints: list[TopologySpreadConstraint], path: str, errors: FieldErrorList
) -> None:
    """Validate a pod's `topologySpreadConstraints`."""
    seen: dict[tuple[str, str], str] = {}
    for index, constraint in enumerate(constraints):
        field_path, action = f"{path}[{index}]", constraint["whenUnsatisfiable"]
        if constraint["maxSkew"] <= 0:
            errors.invalid(f"{field_path}.maxSkew", constraint["maxSkew"], _POSITIVE)
        if not constraint["topologyKey"]:
            errors.required(f"{field_path}.topologyKey", "can not be empty")
        if action not in _UNSATISFIABLE_ACTIONS:
            errors.unsupported(f"{field_path}.whenUnsatisfiable", action, _UNSATISFIABLE_ACTIONS)
        pair = constraint["topologyKey"], action
        if pair in seen:
            first_path = f"{seen[pair]}.{{topologyKey, whenUnsatisfiable}}"
            errors.duplicate(first_path, f"{{{pair[0]}, {pair[1]}}}")
        seen[pair] = field_path
        _validate_min_domains(constraint, field_path, errors)
        for name in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            if constraint.get(name, "Honor") not in _NODE_INCLUSION_POLICIES:
                errors.unsupported(
                    f"{field_path}.{name}", constraint[name], _NODE_INCLUSION_POLICIES
                )
        _validate_match_label_keys(constraint, "matchLabelKeys", field_path, errors)
        validate_label_selector(
            constraint.get("labelSelector"), f"{field_path}.labelSelector", errors
        )


def _validate_min_domains(
    constraint: TopologySpreadConstraint, path: str, errors: FieldErrorList
) -> None:
    min_domains, action = constraint.get("minDomains"), constraint["whenUnsatisfiable"]
    if min_domains is None:
        return
    if min_domains <= 0:
        errors.invalid(f"{path}.minDomains", min_domains, _POSITIVE)
    if action != "DoNotSchedule":
        detail = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
        errors.invalid(f"{path}.minDomains", min_domains, detail)


def validate_tolerations(tolerations: list[Toleration], path: str, errors: FieldErrorList) -> None:
    """Validate the tolerations of a pod, like `ValidateTolerations`."""
    for index, toleration in enumerate(tolerations):
        field_path, operator = f"{path}[{index}]", toleration.get("operator", "")
        key, value = toleration.get("key"), toleration.get("value", "")
        if key:
            if problem := formats.qualified_name_error(key):
                errors.invalid(f"{field_path}.key", key, problem)
        elif operator != "Exists":
            detail = (
                "operator must be Exists when `key` is empty, which means "
                '"match all values and all keys"'
            )
            errors.invalid(f"{field_path}.operator", operator, detail)
        effect = toleration.get("effect", "")
        if "tolerationSeconds" in toleration and effect != "NoExecute":
            detail = "effect must be 'NoExecute' when `tolerationSeconds` is set"
            errors.invalid(f"{field_path}.effect", effect, detail)
        if operator in ("", "Equal"):
            validate_string_format(value, formats.label_value, f"{field_path}.operator", errors)
        elif operator not in _TOLERATION_OPERATORS:
            errors.unsupported(f"{field_path}.operator", operator, _TOLERATION_OPERATORS)
        elif value:
            detail = "value must be empty when `operator` is 'Exists'"
            errors.invalid(f"{field_path}.operator", value, detail)
        if effect and effect not in TAINT_EFFECTS:
            errors.unsupported(f"{field_path}.effect", effect, TAINT_EFFECTS)
