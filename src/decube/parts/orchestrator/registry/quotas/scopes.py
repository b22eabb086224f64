"""Which pods and claims a quota with scopes counts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, PODS
from decube.parts.orchestrator.model.resource_lists import qos_class
from decube.parts.orchestrator.validation.scheduling import PREFERRED, REQUIRED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object

_BEST_EFFORT: Final = "BestEffort"


def is_in_scope(quota: Object, kind: ResourceKind, item: Object) -> bool:
    """Return whether an object matches all scopes of a quota."""
    spec = quota["spec"]
    conditions = [{"scopeName": name, "operator": "Exists"} for name in spec.get("scopes", ())]
    conditions += spec.get("scopeSelector", {}).get("matchExpressions", ())
    return all(_matches(condition, kind, item["spec"]) for condition in conditions)


def _matches(condition: Object, kind: ResourceKind, spec: Object) -> bool:
    scope = condition["scopeName"]
    if kind is PERSISTENT_VOLUME_CLAIMS and scope == "VolumeAttributesClass":
        return _selects(condition, spec.get("volumeAttributesClassName", ""))
    if kind is not PODS:
        return False
    if scope == "PriorityClass":
        return _selects(condition, spec.get("priorityClassName", ""))
    if scope == "CrossNamespacePodAffinity":
        return any(term.get("namespaces") or "namespaceSelector" in term for term in _terms(spec))
    is_limited, is_best = "activeDeadlineSeconds" in spec, qos_class(spec) == _BEST_EFFORT
    return {
        "Terminating": is_limited,
        "NotTerminating": not is_limited,
        "BestEffort": is_best,
        "NotBestEffort": not is_best,
    }.get(scope, False)


def _selects(condition: Object, name: str) -> bool:
    values = condition.get("values", ())
    match condition["operator"]:
        case "In":
            return name in values
        case "NotIn":
            return name not in values
        case "Exists":
            return bool(name)
    return not name


def _terms(spec: Object) -> Iterator[Object]:
    """Return all terms about other pods."""
    for name in ("podAffinity", "podAntiAffinity"):
        pods = spec.get("affinity", {}).get(name, {})
        yield from pods.get(REQUIRED, ())
        yield from (term["podAffinityTerm"] for term in pods.get(PREFERRED, ()))
