"""Says which changes a plan examines. Any other keeps it from being called safe.

The kinds are listed, so that a new one counts as not examined until somebody has decided.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.databases.replicated import digest_of, is_replicated_database
from decube.kube.metadata import annotations_of, name_of
from decube.plans.sandbox.read_permissions import ReadPermissions

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.sandbox.control_plane import ControlPlane

_EXAMINED_KINDS: Final = frozenset({
    "ClusterRole", "ClusterRoleBinding", "ConfigMap", "ControllerRevision", "CronJob", "DaemonSet",
    "Deployment", "DeviceClass", "EndpointSlice", "Endpoints", "Event", "HorizontalPodAutoscaler",
    "Ingress", "IngressClass", "Job", "LimitRange", "Namespace", "NetworkPolicy", "Node",
    "PersistentVolume", "PersistentVolumeClaim", "Pod", "PodDisruptionBudget", "PodTemplate",
    "PriorityClass", "ReplicaSet", "ReplicationController", "ResourceClaim",
    "ResourceClaimTemplate", "ResourceQuota", "Role", "RoleBinding", "RuntimeClass", "Secret",
    "Service", "ServiceAccount", "StatefulSet", "StorageClass",
})  # fmt: skip
_HARMLESS_WHEN_NEW: Final = frozenset({"CSIDriver", "CustomResourceDefinition", "Lease"})
_ROUTING_ANNOTATION: Final = re.compile(
    r"ingress|nginx|haproxy|traefik|konghq|projectcontour|apisix|redirect|auth|password"
)
_TRAFFIC_POLICIES: Final = ("externalTrafficPolicy", "internalTrafficPolicy")
_SURVEYED_KINDS: Final = (kinds.PODS, kinds.SERVICES, kinds.INGRESSES, kinds.NETWORK_POLICIES)
_VALUABLE_KINDS: Final[tuple[ResourceKind, ...]] = (
    kinds.DEPLOYMENTS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.CRON_JOBS,
    kinds.PODS,
    kinds.PERSISTENT_VOLUME_CLAIMS,
    kinds.SECRETS,
    kinds.CONFIG_MAPS,
)
_GENERATED_CONFIG_MAP: Final = b"/kube-root-ca.crt"


def find_unexamined(
    kind: ResourceKind, old: Object | None, new: Object | None
) -> Iterator[tuple[str, str]]:
    """Yield a reason and a message for each effect of a write that a sandbox does not have."""
    if kind.custom is not None:
        yield "OperatorNotRun", "is a custom resource: the plan lacks what its operator would do"
    elif kind is kinds.DEPLOYMENTS and (effect := _describe_database_change(old, new)):
        yield "OperatorNotRun", effect
    elif kind.kind not in _EXAMINED_KINDS:
        is_harmless = old is None and kind.kind in _HARMLESS_WHEN_NEW
        if not is_harmless and _content_of(old) != _content_of(new):
            yield "KindNotExamined", "can affect later requests, which the plan does not examine"
    elif kind is kinds.DAEMON_SETS and old and not new and _mounts_node_files(old):
        yield "NodeServiceRemoved", "may be a driver, and the plan lacks what nodes lose with it"
    elif old and new and _is_rollout_held(kind, old, new):
        yield "RolloutHeld", "keeps earlier pods for now, so the plan lacks some of the new ones"
    elif old and new and kind in (kinds.INGRESSES, kinds.SERVICES):
        differing = annotations_of(old).items() ^ annotations_of(new).items()
        names = {key for key, _ in differing if _ROUTING_ANNOTATION.search(key)}
        specs = old["spec"], new["spec"]
        names.update(n for n in _TRAFFIC_POLICIES if specs[1].get(n) == "Local" != specs[0].get(n))
        if names:
            yield "RoutingNotExamined", f"changes {min(names)}, whose effect the plan cannot tell"


def describe_unreadable(plane: ControlPlane, namespace: str) -> str:
    """Say what the user would have to read for the losses in a namespace to be found, or ""."""
    may_check = ReadPermissions(plane).may_check
    missing = [kind.resource for kind in _SURVEYED_KINDS if not may_check(kind, namespace, "")]
    if not missing:
        return ""
    scope = f"the namespace {namespace}" if namespace else "all namespaces"
    return f"is not examined: you may not list {', '.join(missing)} in {scope}"


def describe_contents(plane: ControlPlane, kind: ResourceKind, obj: Object) -> str:
    """Say what is deleted with a namespace or a definition, or return ""."""
    counts: dict[str, int] = {}
    if kind is kinds.NAMESPACES:
        for own in _VALUABLE_KINDS:
            rows = plane.store.rows_under(f"{own.key_prefix}{name_of(obj)}/".encode())
            counts[own.kind] = sum(not row.key.endswith(_GENERATED_CONFIG_MAP) for row in rows)
    elif kind.kind == kinds.CUSTOM_RESOURCE_DEFINITIONS.kind:
        group, names = obj["spec"]["group"], obj["spec"]["names"]
        if defined := plane.caches.catalogue.resolve_group_kind(group, names["kind"]):
            counts["object"] = len(plane.store.rows_under(defined.key_prefix.encode()))
    parts = [count_of(count, noun) for noun, count in counts.items() if count]
    return f"takes {', '.join(parts)} with it" if parts else ""


def _describe_database_change(old: Object | None, new: Object | None) -> str:
    """Say what would happen to a replicated database, whose instances a sandbox does not start."""
    was, will_be = (bool(obj and is_replicated_database(obj)) for obj in (old, new))
    if old and new and was != will_be:
        return "is converted: the database stops while its files are copied, and then serves again"
    if will_be and not old:
        return "is a new replicated database: the plan lacks its three instances"
    if will_be and old and new and digest_of(old) != digest_of(new):
        return "is a replicated database: its instances may restart in turn, which the plan lacks"
    return "is a replicated database: its instances stop, and its claims stay" * (was and not new)


def _is_rollout_held(kind: ResourceKind, old: Object, new: Object) -> bool:
    """Return whether a workload gets a new template that only later pods will have."""
    spec = new.get("spec", {})
    if "selector" not in spec or spec.get("template") == old["spec"].get("template"):
        return False
    strategy = spec.get("updateStrategy", {})
    return bool(
        kind in (kinds.REPLICA_SETS, kinds.REPLICATION_CONTROLLERS)
        or spec.get("paused")
        or strategy.get("type") == "OnDelete"
        or strategy.get("rollingUpdate", {}).get("partition")
    )


def _mounts_node_files(workload: Object) -> bool:
    volumes = workload["spec"]["template"]["spec"].get("volumes") or ()
    return any("hostPath" in volume for volume in volumes)


def _content_of(obj: Object | None) -> object:
    return obj and {name: obj[name] for name in obj.keys() - {"metadata", "status"}}
