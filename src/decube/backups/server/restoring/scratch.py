"""Plans the scratch copy in which `verify --restore` starts the pods of a backup. Pure.

The server writes it, and no user has a role in it. So it gets only the kinds that pods need to
start, the present guards of the original namespace, and the part of its quotas that is unused.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from decube.applications.databases.rehearsal import as_single_server
from decube.backups import annotations as names
from decube.backups.server.restoring.access import is_token
from decube.backups.server.restoring.copies import (
    in_namespace,
    judge_copy,
    make_internal,
    shared_volumes,
)
from decube.backups.server.restoring.plan import reference_of, without_cluster_ip
from decube.kube.databases.replicated import is_replicated_database
from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.networks import ISOLATED_LABEL
from decube.kube.resource_lists import (
    format_resources,
    parse_resources,
    positive_resource_difference,
)
from decube.object_transfer.holds import hold_group, would_run
from decube.object_transfer.items import (
    CLAIM,
    POD_SPEC_PATHS,
    RBAC,
    STATEFUL_SET,
    Item,
    merged,
    nested,
)
from decube.object_transfer.volumes import claims_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from decube.client.kubernetes.resource import Object

_PLAIN: Final = ("ServiceAccount", "ConfigMap", "Secret")
_CONSUMED: Final = ("cpu", "memory", "storage", "pods", "persistentvolumeclaims")
_SAME_NAMESPACE: Final[list[Object]] = [{"podSelector": {}}]
ISOLATION: Final = {
    "metadata": {"name": "isolation"},
    "spec": {
        "podSelector": {},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": _SAME_NAMESPACE}],
        "egress": [{"to": _SAME_NAMESPACE}],
    },
}
"""The NetworkPolicy. Until a node has it, pods with `ISOLATED_LABEL` reach nothing at all."""


@dataclass
class ScratchPlan:
    """The objects in the order of their writes, and what is not proved."""

    objects: list[Item] = field(default_factory=list)
    claims: list[Item] = field(default_factory=list)
    workloads: list[Item] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def scratch_namespace(original: Item, name: str, verification: str) -> Object:
    """Return the Namespace, with the Pod Security level and the team's rules of the original."""
    guarded = judge_copy(original).item or original
    marks = {names.EXCLUDE: "true", names.VERIFICATION: verification, names.IDLE_COPY: None}
    metadata = merged({"annotations": guarded.annotations}, {"annotations": marks})
    return {"metadata": {**metadata, "name": name, "labels": guarded.labels}}


def unused_quota(quota: Object) -> Object:
    """Return a ResourceQuota with the CPU, memory, storage and devices that another has left."""
    hard, used = quota["spec"].get("hard", {}), nested(quota, "status", "used") or {}
    left = positive_resource_difference(parse_resources(hard), parse_resources(used))
    unused = {
        name: format_resources(left).get(name, "0")
        for name in hard
        if name.endswith(_CONSUMED) or name.startswith(("requests.", "limits.", "hugepages-"))
    }
    spec = {**quota["spec"], "hard": hard | unused}
    return {"metadata": {"name": quota["metadata"]["name"]}, "spec": spec}


def plan_scratch(
    items: Sequence[Item], source: str, target: str, classes: Collection[str]
) -> ScratchPlan:
    """Plan the copy of a backup's objects. `classes` are the StorageClasses of local volumes."""
    plan, claims = ScratchPlan(), [item.name for item in items if item.type == CLAIM]
    with_roles = {
        subject["name"]
        for binding in items
        if binding.kind.group == RBAC
        for subject in binding.get("subjects") or ()
        if subject["kind"] == "ServiceAccount"
        if (subject.get("namespace") or binding.namespace) == source
    }
    for saved in _with_single_databases(items, plan.notes):
        is_used = saved.type in (*_PLAIN, CLAIM, "Service") or would_run(saved)
        if not is_used or is_token(saved) or hold_group(saved) != "workloads":
            continue
        item = in_namespace(saved, source, target)
        for name in ("finalizers", "managedFields"):
            item.obj["metadata"].pop(name, None)
        if item.type == CLAIM:
            _make_local(item.obj, classes)
            plan.claims.append(item)
        elif item.type == "Service":
            plan.objects.append(_internal_service(item))
        elif item.type in _PLAIN:
            is_text = item.type == "ConfigMap"
            plan.objects.append(_with_own_names(item, source, target) if is_text else item)
        elif reason := _why_not_started(item, with_roles, claims):
            plan.notes.append(f"{reference_of(item)} was not started: {reason}")
        else:
            plan.workloads.append(_with_own_names(_confined(item, classes), source, target))
    return plan


def _with_single_databases(items: Sequence[Item], notes: list[str]) -> Iterator[Item]:
    claims = [item.obj for item in items if item.type == CLAIM]
    for item in items:
        if not (is_replicated_database(item.obj) and would_run(item)):
            yield item
        elif single := as_single_server(item.obj, claims):
            yield item.with_object(single)
        else:
            notes.append(f"{reference_of(item)} was not started: the backup lacks its data")


def with_original_names(
    workload: Item, addresses: Mapping[str, str], source: str, domain: str
) -> Item:
    """Return a workload for which the original's Services are those of the copy, by `addresses`."""
    workload = workload.with_object(copy.deepcopy(workload.obj))
    suffixes = (source, f"{source}.svc", f"{source}.svc.{domain}")
    aliases = [
        {"ip": address, "hostnames": [f"{service}.{suffix}" for suffix in suffixes]}
        for service, address in addresses.items()
    ]
    workload.pod_spec["hostAliases"] = [*workload.pod_spec.get("hostAliases", ()), *aliases]
    return workload


def _template_of(workload: Item) -> Object:
    template: Object = workload.get(*POD_SPEC_PATHS[workload.type][:-1])
    return template


def _why_not_started(workload: Item, with_roles: Collection[str], claims: Sequence[str]) -> str:
    spec = workload.pod_spec
    if nested(_template_of(workload), "metadata", "annotations", names.VERIFY) == "false":
        return f"it has {names.VERIFY}=false"
    containers = (*spec["containers"], *spec.get("initContainers", ()))
    is_privileged = any(nested(entry, "securityContext", "privileged") for entry in containers)
    if is_privileged or spec.get("hostPID") or spec.get("hostIPC"):
        return "it could reach its node"
    if spec.get("serviceAccountName", "default") in with_roles and not claims_of(workload, claims):
        return "it needs the Kubernetes API, and has no volume"
    return "it claims devices" if spec.get("resourceClaims") else ""


def _confined(workload: Item, classes: Collection[str]) -> Item:
    workload = judge_copy(workload).item or workload
    template, spec = _template_of(workload), workload.pod_spec
    metadata = template.setdefault("metadata", {})
    metadata["labels"] = {**(metadata.get("labels") or {}), ISOLATED_LABEL: "true"}
    spec.pop("priorityClassName", None)  # It must not preempt the original.
    spec.pop("readinessGates", None)  # Their controllers do not serve the copy.
    spec["terminationGracePeriodSeconds"] = 1
    for container in (*spec["containers"], *spec.get("initContainers", ())):
        container.get("lifecycle", {}).pop("preStop", None)  # Its sleep must fit the grace period.
    workload.obj["spec"].pop("paused", None)
    shared = shared_volumes(workload)
    spec["volumes"] = [
        {"name": volume["name"], "emptyDir": {}} if volume["name"] in shared else volume
        for volume in spec.get("volumes") or ()
    ]
    templates = [nested(volume, "ephemeral", "volumeClaimTemplate") for volume in spec["volumes"]]
    for claim in filter(None, (*templates, *(workload.get("spec", "volumeClaimTemplates") or ()))):
        _make_local(claim, classes)
    if workload.type != STATEFUL_SET and workload.get("spec", "replicas"):
        workload.obj["spec"]["replicas"] = 1  # The others have the same volumes.
    return workload


def _make_local(claim: Object, classes: Collection[str]) -> None:
    """Give a claim a new local volume, whose files are erased with it."""
    metadata, spec = claim.setdefault("metadata", {}), claim["spec"]
    metadata["annotations"] = {UNDELETE_FOR: "0s"}
    for name in (
        "volumeName",
        "selector",
        "dataSource",
        "dataSourceRef",
        "volumeAttributesClassName",
    ):
        spec.pop(name, None)
    if classes and spec.get("storageClassName") not in classes:
        spec["storageClassName"] = min(classes)


def _internal_service(service: Item) -> Item:
    if service.get("spec", "type") in ("LoadBalancer", "NodePort"):
        make_internal(service.obj["spec"])
    service = judge_copy(service).item or service
    return service if service.get("spec", "clusterIP") == "None" else without_cluster_ip(service)


def _with_own_names(item: Item, source: str, target: str) -> Item:
    """Replace the namespace in full DNS names: those of headless Services have no one address."""
    content = {name: value for name, value in item.obj.items() if name != "metadata"}
    text = msgspec.json.encode(content).replace(
        f".{source}.svc".encode(), f".{target}.svc".encode()
    )
    return item.with_object({**item.obj, **msgspec.json.decode(text)})
