"""Turns a stored object into a manifest: without what its cluster has assigned to it.

The result does not change while controllers work on the object, so fingerprints are made of it.
"""

from __future__ import annotations

import copy
import re
from typing import TYPE_CHECKING, Final

from decube.object_transfer.items import CLAIM, JOB, PREFIX, RBAC, STATEFUL_SET, VOLUME, Item

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.resource import Object

TOKEN_TYPE: Final = "kubernetes.io/service-account-token"  # noqa: S105 - a type, not a secret
_ASSIGNED_KEYS: Final = re.compile(
    rf"{re.escape(PREFIX)}.*|upgrade\.decube\.io/.*|decube\.io/migrations"
    r"|volumes\.decube\.io/(?!(undelete-for|kind|replicated|max-loss)$).*"
    r"|objectset\.rio\.cattle\.io/.*"
    r"|deployment\.kubernetes\.io/.*|deprecated\.daemonset\.template\.generation"
    r"|pv\.kubernetes\.io/(bind-completed|bound-by-controller)"
    r"|volume\.(beta\.)?kubernetes\.io/(storage-provisioner|selected-node|storage-resizer)"
    r"|kubernetes\.io/(metadata\.name|service-account\.uid|legacy-token-.*)"
    r"|batch\.kubernetes\.io/job-tracking|cni\.projectcalico\.org/(podIPs?|containerID)"
    r"|endpoints\.kubernetes\.io/last-change-trigger-time"
)
_CLUSTER_FINALIZERS: Final = re.compile(
    r"([^/]*\.)?(kubernetes\.io|decube\.io|cattle\.io)/.*|external-(attacher|provisioner).*"
)
_JOB_LABELS: Final = [
    prefix + name
    for prefix in ("", "batch.kubernetes.io/")
    for name in ("controller-uid", "job-name")
]


def clean(item: Item) -> Item:
    """Return an object without status, owners, and the fields that its cluster has set."""
    ignored = {"apiVersion", "kind", "metadata"}
    if "status" in item.kind.subresources:
        ignored.add("status")
    metadata: Object = {
        "name": item.name,
        "namespace": item.namespace,
        "labels": _without_assigned_keys(item.labels),
        "annotations": _without_assigned_keys(item.annotations),
        "finalizers": [
            name
            for name in item.get("metadata", "finalizers") or ()
            if not _CLUSTER_FINALIZERS.fullmatch(name)
        ],
    }
    obj = {"apiVersion": item.kind.resource.api_version, "kind": item.kind.name}
    content = {name: value for name, value in item.obj.items() if name not in ignored}
    cleaned: Object = {**obj, "metadata": metadata, **copy.deepcopy(content)}
    if cleaner := _CLEANERS.get(item.type):
        cleaner(cleaned)
    cleaned["metadata"] = {name: value for name, value in metadata.items() if value}
    return item.with_object(cleaned)


def is_blank(item: Item) -> bool:
    """Return whether an object has only a name, like a new namespace or its ServiceAccount."""
    obj = clean(item).obj
    has_only_a_name = set(obj["metadata"]) <= {"name", "namespace"}
    is_empty = set(obj) == {"apiVersion", "kind", "metadata"}
    return item.type in ("Namespace", "ServiceAccount") and has_only_a_name and is_empty


def _without_assigned_keys(values: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in values.items() if not _ASSIGNED_KEYS.fullmatch(name)}


def _remove(obj: Object, *names: str) -> None:
    for name in names:
        obj.pop(name, None)


def _clean_service(service: Object) -> None:
    _remove(service["spec"], "clusterIPs", "ipFamilies")
    if service["spec"].get("clusterIP") != "None":
        _remove(service["spec"], "clusterIP")


def _clean_secret(secret: Object) -> None:
    if secret.get("type") == TOKEN_TYPE:
        _remove(secret, "data")  # Only the cluster that signed a token accepts it.


def _clean_claim(claim: Object) -> None:
    # The volume that a claim was cloned from is not in the target, or is empty.
    _remove(claim["spec"], "volumeName", "dataSource", "dataSourceRef")


def _clean_volume(volume: Object) -> None:
    _remove(volume["spec"].get("claimRef") or {}, "uid", "resourceVersion")


def _clean_job(job: Object) -> None:
    if not job["spec"].get("manualSelector"):
        _remove(job["spec"], "selector")
        _remove(job["metadata"]["labels"], *_JOB_LABELS)
        template = job["spec"]["template"].setdefault("metadata", {})
        _remove(template.setdefault("labels", {}), *_JOB_LABELS)
        if not template["labels"]:
            del template["labels"]


def _clean_pod(pod: Object) -> None:
    spec = pod["spec"]
    _remove(spec, "nodeName", "priority", "preemptionPolicy", "overhead", "ephemeralContainers")
    containers = (*spec["containers"], *spec.get("initContainers", ()))
    for holder, field in ((spec, "volumes"), *((entry, "volumeMounts") for entry in containers)):
        entries = holder.pop(field, ())
        if kept := [entry for entry in entries if not entry["name"].startswith("kube-api-access-")]:
            holder[field] = kept


def _clean_stateful_set(stateful_set: Object) -> None:
    for template in stateful_set["spec"].get("volumeClaimTemplates") or ():
        _remove(template, "status")
        _remove(template.get("metadata", {}), "creationTimestamp")


def _clean_cluster_role(role: Object) -> None:
    if role.get("aggregationRule"):
        _remove(role, "rules")


_CLEANERS: Final[dict[str, Callable[[Object], None]]] = {
    "Namespace": lambda namespace: _remove(namespace, "spec"),
    "Service": _clean_service,
    "Secret": _clean_secret,
    "Pod": _clean_pod,
    CLAIM: _clean_claim,
    VOLUME: _clean_volume,
    JOB: _clean_job,
    STATEFUL_SET: _clean_stateful_set,
    f"ClusterRole.{RBAC}": _clean_cluster_role,
}
