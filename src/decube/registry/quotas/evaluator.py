"""Computes the quota usage of an object and matches quota scopes, like `quota.Evaluator`.

`count/RESOURCE` counts every object of a kind. A Succeeded or Failed pod uses no other quota. A pod
without containers, which only DeCube's non-Kubernetes API can create, uses no quota at all.
"""

from __future__ import annotations

from collections import Counter
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, cast

from decube.kube.devices.claims import (
    DEVICES_PER_CLAIM_MAX,
    IMPLICIT_RESOURCE_PREFIX,
    extended_claim_name_of_pod,
)
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PODS, RESOURCE_CLAIMS, SERVICES
from decube.kube.metadata import name_of
from decube.kube.pods import has_no_containers, is_terminal, pod_affinity_terms
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.resize import resize_aware_requests_and_limits
from decube.kube.resource_lists import (
    HUGE_PAGES_PREFIX,
    OBJECT_BYTES,
    OBJECT_COUNT,
    ResourceList,
    add_resources,
    parse_resources,
    positive_resource_difference,
    qos_class,
)
from decube.kube.volumes import storage_class_of
from decube.model.namespace_content import ACTIVE_RUNS, JOB_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import (
        Node,
        PersistentVolumeClaim,
        Pod,
        ResourceQuota,
        ScopedResourceSelectorRequirement,
        Service,
        ServiceSpec,
    )
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject, Object

ObjectScopes = tuple[tuple[str, str | None], ...]
"""The names of quota scopes, each with the object's class if the scope has classes."""
EVALUATED_KINDS: Final[tuple[ResourceKind, ...]] = (
    PODS,
    PERSISTENT_VOLUME_CLAIMS,
    SERVICES,
    RESOURCE_CLAIMS,
)
"""The kinds whose usage depends on the content of each object. All others are only counted."""
_ONE: Final = parse_quantity("1")
_ZERO: Final = Quantity(0)
_LEGACY_COUNTS: Final = frozenset(
    {"configmaps", "replicationcontrollers", "resourcequotas", "secrets", "services"}
)
"""Kinds that quotas also count by their plain resource name, without `count/`."""
_COMPUTE_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage")
_POD_RESOURCES: Final = frozenset(
    {"pods", "count/pods", *_COMPUTE_RESOURCES}
    | {f"{side}.{name}" for side in ("requests", "limits") for name in _COMPUTE_RESOURCES}
)
_PER_STORAGE_CLASS: Final = ".storageclass.storage.k8s.io/"
_PER_DEVICE_CLASS: Final = ".deviceclass.resource.k8s.io/devices"
_BEST_EFFORT: Final = "BestEffort"


def object_count_usage(kind: ResourceKind) -> ResourceList:
    """Return the object count quota that one object of a kind uses, such as `count/secrets: 1`."""
    counts = {f"count/{kind.group_resource}": _ONE}
    if kind.group_resource in _LEGACY_COUNTS:
        counts[kind.group_resource] = _ONE
    return counts


def is_quota_resource_evaluated(name: str) -> bool:
    """Return whether objects can use a resource of `hard`. Validation checks unqualified names."""
    return (
        "/" not in name
        or name in (OBJECT_BYTES, OBJECT_COUNT, ACTIVE_RUNS, JOB_BYTES)
        or name.startswith(("count/", "requests."))
        or _PER_STORAGE_CLASS in name
        or name.endswith(_PER_DEVICE_CLASS)
    )


def quota_usage_of_object(kind: ResourceKind, item: AnyObject, now: datetime) -> ResourceList:
    """Return the quota usage of an object, like `Evaluator.Usage`."""
    counts = object_count_usage(kind)
    if kind is PODS:
        pod = cast("Pod", item)
        return {} if has_no_containers(pod) else counts | _pod_quota_usage(pod, now)
    if kind is SERVICES:
        return counts | _service_quota_usage(cast("Service", item)["spec"])
    if kind is PERSISTENT_VOLUME_CLAIMS:
        return counts | _pvc_quota_usage(cast("PersistentVolumeClaim", item))
    if kind is RESOURCE_CLAIMS:
        return counts | _resource_claim_quota_usage(cast("Object", item))
    return counts


def quota_resource_names_for_kind(
    kind: ResourceKind, hard: dict[str, str], usage: ResourceList
) -> list[str]:
    """Return the resources of a quota's `hard` that a kind consumes, like `MatchingResources`."""
    if kind is not PODS:
        return sorted(hard.keys() & usage.keys())
    return sorted(
        name
        for name in hard
        if name in _POD_RESOURCES
        or name.startswith(HUGE_PAGES_PREFIX)
        or (name.startswith("requests.") and name != "requests.storage")
    )


def _pvc_quota_usage(claim: PersistentVolumeClaim) -> ResourceList:
    spec = claim["spec"]
    # After a failed expansion, the request can be lowered below what the driver has allocated.
    sizes = (
        parse_resources(resources).get("storage", _ZERO)
        for resources in (
            spec.get("resources", {}).get("requests"),
            claim.get("status", {}).get("allocatedResources"),
        )
    )
    size = max(sizes, key=lambda quantity: quantity.nano)
    whole_bytes = size._replace(nano=size.value * _ONE.nano)
    usage = {"persistentvolumeclaims": _ONE, "requests.storage": whole_bytes}
    if class_name := storage_class_of(claim):
        prefix = class_name + _PER_STORAGE_CLASS
        usage |= {prefix + name: amount for name, amount in usage.items()}
    return usage


def _resource_claim_quota_usage(claim: Object) -> ResourceList:
    return {name + _PER_DEVICE_CLASS: count for name, count in _devices_by_class(claim).items()}


def extended_resource_usage_of_claim(
    claim: Object, classes: Iterable[Object], owner: Pod | None, now: datetime
) -> ResourceList:
    """Return a claim's devices as requests of the extended resources that their classes provide.

    `owner` is the pod that the claim's controller reference names. If the claim serves that pod's
    extended resources, the pod is already charged for its requests.
    """
    counts, usage = _devices_by_class(claim), ResourceList()
    for name, count in counts.items():
        usage[f"requests.{IMPLICIT_RESOURCE_PREFIX}{name}"] = count
    for device_class in classes:
        resource = device_class["spec"].get("extendedResourceName")
        if resource and name_of(device_class) in counts:
            usage = add_resources(usage, {f"requests.{resource}": counts[name_of(device_class)]})
    if owner is None or name_of(claim) != extended_claim_name_of_pod(owner):
        return usage
    return positive_resource_difference(usage, _pod_quota_usage(owner, now))


def without_classes_of_node_resources(classes: list[Object], nodes: Iterable[Node]) -> list[Object]:
    """Return the classes that count in a cluster without ResourceSlices.

    No claim can get a device there, so none may use up the quota of a resource that nodes have by
    themselves. 039e062e stored such claims beside resources that were patched into Nodes.
    """
    own = {name for node in nodes for name in node.get("status", {}).get("allocatable") or ()}
    return [item for item in classes if item["spec"].get("extendedResourceName") not in own]


def _devices_by_class(claim: Object) -> ResourceList:
    """Return the maximum number of devices that a claim can get of each DeviceClass."""
    totals: Counter[str] = Counter()
    for request in claim["spec"].get("devices", {}).get("requests") or ():
        largest: Counter[str] = Counter()
        for alternative in filter(None, request.get("firstAvailable") or [request.get("exactly")]):
            wants_all = alternative.get("allocationMode") == "All"
            count = DEVICES_PER_CLAIM_MAX if wants_all else alternative.get("count", 1)
            if count > largest[class_name := alternative.get("deviceClassName", "")]:
                largest[class_name] = count
        totals.update(largest)
    return {class_name: parse_quantity(str(total)) for class_name, total in totals.items()}


def _service_quota_usage(spec: ServiceSpec) -> ResourceList:
    service_type, ports = spec.get("type"), spec.get("ports", [])
    if spec.get("allocateLoadBalancerNodePorts") is False:
        ports = [port for port in ports if port.get("nodePort")]
    has_ports = service_type in ("NodePort", "LoadBalancer")
    return {
        "services.nodeports": parse_quantity(str(len(ports))) if has_ports else _ZERO,
        "services.loadbalancers": _ONE if service_type == "LoadBalancer" else _ZERO,
    }


def quota_release_time(obj: AnyObject) -> datetime | None:
    """Return when a terminating pod stops using compute quota, like `QuotaV1Pod`."""
    metadata = obj["metadata"]
    if not (deleted := metadata.get("deletionTimestamp")):
        return None
    grace = timedelta(seconds=metadata.get("deletionGracePeriodSeconds", 0))
    return datetime.fromisoformat(deleted) + grace


def _pod_quota_usage(pod: Pod, now: datetime) -> ResourceList:
    if is_terminal(pod) or now > (quota_release_time(pod) or now):
        return {}
    usage: ResourceList = {"pods": _ONE}
    requests, limits = resize_aware_requests_and_limits(pod)
    for name, amount in requests.items():
        usage[f"requests.{name}"] = amount
        if name in _COMPUTE_RESOURCES or name.startswith(HUGE_PAGES_PREFIX):
            usage[name] = amount
    for name, amount in limits.items():
        if name in _COMPUTE_RESOURCES:
            usage[f"limits.{name}"] = amount
    return usage


def matches_scopes(quota: ResourceQuota, scopes: ObjectScopes) -> bool:
    """Return whether an object matches all `scopes` and the `scopeSelector` of a quota."""
    spec = quota["spec"]
    requirements: list[ScopedResourceSelectorRequirement] = [
        {"scopeName": name, "operator": "Exists"} for name in spec.get("scopes", ())
    ]
    requirements += spec.get("scopeSelector", {}).get("matchExpressions", ())
    return all(
        any(
            name is None or _matches_scope_selector_requirement(requirement, name)
            for scope, name in scopes
            if scope == requirement["scopeName"]
        )
        for requirement in requirements
    )


def quota_scopes_of_object(kind: ResourceKind, item: AnyObject) -> ObjectScopes:
    """Return the quota scopes that an object belongs to."""
    if kind is PERSISTENT_VOLUME_CLAIMS:
        names = _volume_attributes_class_names(cast("PersistentVolumeClaim", item)) or {""}
        return tuple(("VolumeAttributesClass", name) for name in sorted(names))
    if kind is not PODS:
        return ()
    spec = cast("Pod", item)["spec"]
    scopes = [
        ("PriorityClass", spec.get("priorityClassName", "")),
        ("Terminating" if "activeDeadlineSeconds" in spec else "NotTerminating", None),
        ("BestEffort" if qos_class(spec) == _BEST_EFFORT else "NotBestEffort", None),
    ]
    terms = pod_affinity_terms(spec)
    if any(term.get("namespaces") or "namespaceSelector" in term for term in terms):
        scopes.append(("CrossNamespacePodAffinity", None))
    return tuple(scopes)


def _volume_attributes_class_names(claim: PersistentVolumeClaim) -> set[str]:
    """Return the names of a claim's desired, current and target VolumeAttributesClasses."""
    status = claim.get("status", {})
    names = (
        claim["spec"].get("volumeAttributesClassName"),
        status.get("currentVolumeAttributesClassName"),
        status.get("modifyVolumeStatus", {}).get("targetVolumeAttributesClassName"),
    )
    return {name for name in names if name}


def _matches_scope_selector_requirement(
    requirement: ScopedResourceSelectorRequirement, name: str
) -> bool:
    values = requirement.get("values", ())
    match requirement["operator"]:
        case "In":
            return name in values
        case "NotIn":
            return name not in values
        case "Exists":
            return bool(name)
    return not name
