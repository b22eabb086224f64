"""Where pods can and should run: near which nodes and pods, and how they spread."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.selectors import check_requirement, check_selector
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_WEIGHT_MAX: Final = 100
_ACTIONS: Final = frozenset({"DoNotSchedule", "ScheduleAnyway"})
_POLICIES: Final = frozenset({"Honor", "Ignore"})
_POSITIVE: Final = "must be greater than zero"


def check_affinity(affinity: Object, at: str, causes: FieldErrors) -> None:
    """Check the affinity of a pod."""
    if nodes := affinity.get("nodeAffinity"):
        field = f"{at}.nodeAffinity"
        if REQUIRED in nodes:
            check_node_selector(nodes[REQUIRED], f"{field}.{REQUIRED}", causes)
        for number, term in enumerate(nodes.get(PREFERRED, ())):
            place = f"{field}.{PREFERRED}[{number}]"
            _check_weight(term["weight"], place, causes)
            _check_node_term(
                term["preference"], f"{place}.preference", causes, has_free_values=True
            )
    for name in ("podAffinity", "podAntiAffinity"):
        pods, field = affinity.get(name, {}), f"{at}.{name}"
        for number, term in enumerate(pods.get(REQUIRED, ())):
            _check_pod_term(term, f"{field}.{REQUIRED}[{number}]", causes)
        for number, term in enumerate(pods.get(PREFERRED, ())):
            place = f"{field}.{PREFERRED}[{number}]"
            _check_weight(term["weight"], place, causes)
            _check_pod_term(term["podAffinityTerm"], f"{place}.podAffinityTerm", causes)


def check_node_selector(selector: Object, at: str, causes: FieldErrors) -> None:
    """Check which nodes are possible."""
    if not selector["nodeSelectorTerms"]:
        text = "must have at least one node selector term"
        causes.required(f"{at}.nodeSelectorTerms", text)
    for number, term in enumerate(selector["nodeSelectorTerms"] or ()):
        _check_node_term(term, f"{at}.nodeSelectorTerms[{number}]", causes)


def _check_weight(weight: int, at: str, causes: FieldErrors) -> None:
    if not 0 < weight <= _WEIGHT_MAX:
        causes.invalid(f"{at}.weight", weight, f"must be in the range 1-{_WEIGHT_MAX}")


def _check_node_term(
    term: Object, at: str, causes: FieldErrors, *, has_free_values: bool = False
) -> None:
    for number, requirement in enumerate(term.get("matchExpressions", ())):
        field = f"{at}.matchExpressions[{number}]"
        check_requirement(
            requirement, field, causes, is_of_nodes=True, has_free_values=has_free_values
        )
    for number, requirement in enumerate(term.get("matchFields", ())):
        _check_node_field(requirement, f"{at}.matchFields[{number}]", causes)


def _check_node_field(requirement: Object, at: str, causes: FieldErrors) -> None:
    values = requirement.get("values", ())
    if requirement["operator"] not in ("In", "NotIn"):
        text = "not a valid selector operator"
        causes.invalid(f"{at}.operator", requirement["operator"], text)
    elif len(values) != 1:
        text = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        causes.required(f"{at}.values", text)
    if requirement["key"] != "metadata.name":
        causes.invalid(f"{at}.key", requirement["key"], "not a valid field selector key")
        return
    for number, value in enumerate(values):
        check_form(value, formats.subdomain, f"{at}.values[{number}]", causes)


def _check_pod_term(term: Object, at: str, causes: FieldErrors) -> None:
    for name in ("labelSelector", "namespaceSelector"):
        check_selector(term.get(name), f"{at}.{name}", causes)
    for name in term.get("namespaces", ()):
        check_form(name, formats.dns_label, f"{at}.namespace", causes)
    for name in ("matchLabelKeys", "mismatchLabelKeys"):
        _check_label_keys(term, name, at, causes)
    if not term["topologyKey"]:
        causes.required(f"{at}.topologyKey", "can not be empty")
    check_form(term["topologyKey"], formats.qualified_name, f"{at}.topologyKey", causes)


def _check_label_keys(term: Object, name: str, at: str, causes: FieldErrors) -> None:
    """Check keys whose values come from the labels of the pod itself."""
    keys = term.get(name, ())
    if keys and "labelSelector" not in term:
        causes.forbidden(f"{at}.{name}", "must not be specified when labelSelector is not set")
        return
    selector = term.get("labelSelector", {})
    selected = Counter(condition["key"] for condition in selector.get("matchExpressions", ()))
    selected.update(selector.get("matchLabels", {}).keys())
    for number, key in enumerate(keys):
        check_form(key, formats.qualified_name, f"{at}.{name}[{number}]", causes)
        # The pod's own value was added once.
        if name == "matchLabelKeys" and selected[key] > 1:
            text = "exists in both matchLabelKeys and labelSelector"
            causes.invalid(f"{at}[{number}]", key, text)


def check_spread(constraints: list[Object], at: str, causes: FieldErrors) -> None:
    """Check how pods spread over zones or nodes."""
    seen: dict[tuple[str, str], str] = {}
    for number, constraint in enumerate(constraints):
        field, action = f"{at}[{number}]", constraint["whenUnsatisfiable"]
        if constraint["maxSkew"] <= 0:
            causes.invalid(f"{field}.maxSkew", constraint["maxSkew"], _POSITIVE)
        if not constraint["topologyKey"]:
            causes.required(f"{field}.topologyKey", "can not be empty")
        if action not in _ACTIONS:
            causes.unsupported(f"{field}.whenUnsatisfiable", action, _ACTIONS)
        pair = constraint["topologyKey"], action
        if pair in seen:
            place = f"{seen[pair]}.{{topologyKey, whenUnsatisfiable}}"
            causes.duplicate(place, f"{{{pair[0]}, {pair[1]}}}")
        seen[pair] = field
        _check_domains(constraint, field, causes)
        for name in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            if constraint.get(name, "Honor") not in _POLICIES:
                causes.unsupported(f"{field}.{name}", constraint[name], _POLICIES)
        _check_label_keys(constraint, "matchLabelKeys", field, causes)
        check_selector(constraint.get("labelSelector"), f"{field}.labelSelector", causes)


def _check_domains(constraint: Object, at: str, causes: FieldErrors) -> None:
    number, action = constraint.get("minDomains"), constraint["whenUnsatisfiable"]
    if number is None:
        return
    if number <= 0:
        causes.invalid(f"{at}.minDomains", number, _POSITIVE)
    if action != "DoNotSchedule":
        text = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
        causes.invalid(f"{at}.minDomains", number, text)
