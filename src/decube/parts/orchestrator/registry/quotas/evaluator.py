"""What an object uses of a quota, and which quotas count it.

`count/RESOURCE` counts all objects of a kind. A pod that has ended uses nothing else, and a
record of the flat API nothing at all.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, PODS, SERVICES
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.model.quantities import Quantity, parse_quantity
from decube.parts.orchestrator.model.resource_lists import (
    ResourceList,
    parse_resources,
    pod_limits,
    pod_requests,
    qos_class,
)
from decube.parts.orchestrator.validation.scheduling import PREFERRED, REQUIRED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object

ONE: Final = parse_quantity("1")
_NONE: Final = Quantity(0)
_OLD_NAMES: Final = frozenset(
    {"configmaps", "replicationcontrollers", "resourcequotas", "secrets", "services"}
)
"""Kinds that are also counted by their names alone."""
_COMPUTED: Final = ("cpu", "memory", "ephemeral-storage")
_OF_PODS: Final = frozenset(
    {"pods", "count/pods", *_COMPUTED}
    | {f"{side}.{name}" for side in ("requests", "limits") for name in _COMPUTED}
)
_ENDED: Final = ("Failed", "Succeeded")


def object_count_usage(kind: ResourceKind) -> ResourceList:
    """Return what each object of a kind uses."""
    counts = {f"count/{kind.group_resource}": ONE}
    return {**counts, kind.group_resource: ONE} if kind.group_resource in _OLD_NAMES else counts


def usage_of(kind: ResourceKind, item: Object, now: datetime) -> ResourceList:
    """Return all that an object uses."""
    found = object_count_usage(kind)
    if kind is PODS:
        return {} if is_record(item) else found | _usage_of_pod(item, now)
    if kind is SERVICES:
        return found | _usage_of_service(item["spec"])
    if kind is PERSISTENT_VOLUME_CLAIMS:
        size = parse_resources(item["spec"].get("resources", {}).get("requests")).get(
            "storage", _NONE
        )
        of_all = {"persistentvolumeclaims": ONE, "requests.storage": size}
        name = item["spec"].get("storageClassName")
        of_class = {
            f"{name}.storageclass.storage.k8s.io/{key}": amount
            for key, amount in (of_all.items() if name else ())
        }
        return found | of_all | of_class
    return found


def concerned(kind: ResourceKind, hard: dict[str, str], usage: ResourceList) -> list[str]:
    """Return the names in a quota that an object of a kind can use."""
    if kind is not PODS:
        return sorted(hard.keys() & usage.keys())
    return sorted(
        name
        for name in hard
        if name in _OF_PODS
        or name.startswith("hugepages-")
        or (name.startswith("requests.") and name != "requests.storage")
    )


def _usage_of_service(spec: Object) -> ResourceList:
    kind, ports = spec.get("type"), spec.get("ports", [])
    if spec.get("allocateLoadBalancerNodePorts") is False:
        ports = [port for port in ports if port.get("nodePort")]
    has_ports = kind in ("NodePort", "LoadBalancer")
    return {
        "services.nodeports": parse_quantity(str(len(ports))) if has_ports else _NONE,
        "services.loadbalancers": ONE if kind == "LoadBalancer" else _NONE,
    }


def _usage_of_pod(pod: Object, now: datetime) -> ResourceList:
    metadata, spec = pod["metadata"], pod["spec"]
    if pod.get("status", {}).get("phase") in _ENDED:
        return {}
    if end := metadata.get("deletionTimestamp"):
        grace = timedelta(seconds=metadata.get("deletionGracePeriodSeconds", 0))
        if now > datetime.fromisoformat(end) + grace:
            return {}
    found: ResourceList = {"pods": ONE}
    for name, amount in pod_requests(spec).items():
        found[f"requests.{name}"] = amount
        if name in _COMPUTED or name.startswith("hugepages-"):
            found[name] = amount
    for name, amount in pod_limits(spec).items():
        if name in _COMPUTED:
            found[f"limits.{name}"] = amount
    return found


# MERGED Which pods and claims a quota with scopes counts.

_BEST_EFFORT: Final = "BestEffort"


def matches_scopes(quota: Object, kind: ResourceKind, item: Object) -> bool:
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
