"""Diagnoses nodes and PersistentVolumeClaims."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube.conditions import find_condition, is_condition_true
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from decube.kube.local_volumes import (
    FILLS_DISK,
    FILLS_DISK_REASON,
    is_local_path_volume,
    node_name_of_local_volume,
)
from decube.kube.lost_nodes.verdict import is_lost
from decube.kube.metadata import annotations_of, labels_of, name_of, namespace_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import DISK_PRESSURE, is_node_unreachable
from decube.kube.pods import pvc_name_of_pod_volume
from decube.kube.replicated_volumes import copy_status
from decube.kube.resource_lists import parse_resources, pod_requests, resource_list_to_integers
from decube.kube.taints import taints_of, untolerated_blocking_taints
from decube.kube.volumes import SELECTED_NODE, storage_class_of

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.api import Node, PersistentVolumeClaim, Pod

_RECOVERS: Final = "brings back the last backup on another node"
_FAILS_OVER: Final = "fails over to its copy by itself"
FULL_DISK_STEP: Final = (
    "delete files of the volume, enlarge the disk, or use `decube volumes move`; see "
    "`decube manual nodes#when-a-volume-fills-the-disk`"
)
_NODE_FAILURES: Final = ("Pressure", "Degraded", "Unavailable", "OrphanedVolumes")
"""The endings of the condition types that are True while something is wrong."""


def diagnose_node(view: UserScopedLister, node: Node) -> Finding | None:
    """Return a finding if a node is unreachable, not ready, under pressure or degraded."""
    subject = DiagnosedObjectRef.from_object(NODES, node)
    conditions = node.get("status", {}).get("conditions", [])
    step = "run `decube doctor` on that machine"
    ready = find_condition(conditions, "Ready")
    since, detail = ready.get("lastTransitionTime") or "", ready.get("message", "")
    if ready.get("status") == "Unknown":
        step = f"check that the machine and its agent run, and {step}"
        if view.has_local_volumes_in_use(subject.name, is_replicated=True):
            step += f"; a replicated volume {_FAILS_OVER}, or with `decube volumes promote`"
        if view.has_local_volumes_in_use(subject.name, is_replicated=False):
            step += f"; if it is lost, `decube volumes recover --from {subject.name}` {_RECOVERS}"
        message = f"has stopped reporting: {detail}" if is_lost(node) else "has stopped reporting"
        return Finding(subject, "NodeLost", message, step, since=since)
    if ready.get("status") != "True" and not view.is_recently_created(node):
        message = f"is not ready: {detail or 'it has never reported'}"
        return Finding(subject, "NodeNotReady", message, step, since=since)
    failures = [
        condition
        for condition in conditions
        if condition["status"] == "True" and condition["type"].endswith(_NODE_FAILURES)
    ]
    if not failures:
        return None
    message = "; ".join(f"has {item['type']}: {item.get('message', '')}" for item in failures)
    since = failures[0].get("lastTransitionTime") or ""
    if failures[0]["type"] == "DevicesDegraded":
        step = (
            "check the pod of the plugin or driver on that node, and read its log; see "
            "`decube manual devices#when-something-fails`"
        )
    if full := next((item for item in failures if FILLS_DISK in item.get("message", "")), None):
        message = f"has a full disk: {full['message']}"
        return Finding(subject, FILLS_DISK_REASON, message, FULL_DISK_STEP, since=since)
    return Finding(subject, failures[0]["type"], message, step, "warning", since)


def diagnose_full_node_for_pod(view: UserScopedLister, pod: Pod) -> Finding | None:
    """Return a finding if a node would take a pod but for its full disk."""
    for node in view.memoize(_full_nodes):
        if _could_run(node, pod):
            return diagnose_node(view, node)
    return None


def _full_nodes(view: UserScopedLister) -> list[Node]:
    nodes = view.list_if_allowed(NODES, "") if view.may_read(NODES, "", "") else []
    return [
        n for n in nodes if is_condition_true(n.get("status", {}).get("conditions"), DISK_PRESSURE)
    ]


def lost_nodes_for_pod(view: UserScopedLister, pod: Pod) -> list[str]:
    """Return the lost nodes whose labels, own taints and size suit a pod; [] if that is secret."""
    lost = view.memoize(_lost_nodes)
    return [name_of(node) for node in lost if _could_run(node, pod)]


def _lost_nodes(view: UserScopedLister) -> list[Node]:
    nodes = view.list_if_allowed(NODES, "") if view.may_read(NODES, "", "") else []
    uncordoned = (node for node in nodes if not node.get("spec", {}).get("unschedulable"))
    return [node for node in uncordoned if is_node_unreachable(node)]


def _could_run(node: Node, pod: Pod) -> bool:
    spec = pod["spec"]
    taints = [
        taint for taint in taints_of(node) if not taint["key"].startswith("node.kubernetes.io/")
    ]
    size = resource_list_to_integers(parse_resources(node["status"].get("allocatable")))
    requests = resource_list_to_integers(pod_requests(spec))
    return (
        RequiredNodeAffinityMatcher(spec).matches(name_of(node), labels_of(node))
        and not untolerated_blocking_taints(taints, spec.get("tolerations", ()))
        and all(amount <= size.get(name, 0) for name, amount in requests.items())
    )


def diagnose_pvc(view: UserScopedLister, claim: PersistentVolumeClaim) -> Finding | None:
    """Return a finding if a PVC is lost or cannot bind, but not if it awaits its first pod."""
    subject = DiagnosedObjectRef.from_object(PERSISTENT_VOLUME_CLAIMS, claim)
    phase = claim["status"].get("phase")
    if phase == "Bound":
        node = _node_of_local_volume(view, claim)
        if not node or view.get(NODES, "", node) is not None:
            return None
        arguments = f"{subject.name} -n {subject.namespace}"
        step = f"`decube volumes recover {arguments}` {_RECOVERS}"
        if (status := copy_status(claim)) and status.node:
            step = f"it {_FAILS_OVER}, or with `decube volumes promote {arguments}`"
        return Finding(subject, "VolumeNodeGone", f"is on the node {node}, which is gone", step)
    if phase == "Lost":
        return Finding(subject, "ClaimLost", "has lost its volume", "restore the PersistentVolume")
    return _diagnose_pending_pvc(view, subject, claim)


def diagnose_node_of_pvc(view: UserScopedLister, claim: PersistentVolumeClaim) -> Finding | None:
    """Return a finding if the node with a PVC's local volume is lost."""
    name = _node_of_local_volume(view, claim)
    node = view.get(NODES, "", name) if name else None
    finding = diagnose_node(view, node) if node else None
    return finding if finding and finding.reason == "NodeLost" else None


def drained_node_for_pod(view: UserScopedLister, pod: Pod) -> str:
    """Return the cordoned node that has a local volume of a pod; "" if none, or if it is secret."""
    namespace = namespace_of(pod)
    if not view.may_read(PERSISTENT_VOLUME_CLAIMS, namespace, ""):
        return ""
    for volume in pod["spec"].get("volumes", ()):
        claim_name = pvc_name_of_pod_volume(pod, volume)
        claim = view.get(PERSISTENT_VOLUME_CLAIMS, namespace, claim_name) if claim_name else None
        name = _node_of_local_volume(view, claim) if claim else ""
        node = view.get(NODES, "", name) if name else None
        if node and node.get("spec", {}).get("unschedulable"):
            return name
    return ""


def _node_of_local_volume(view: UserScopedLister, claim: PersistentVolumeClaim) -> str:
    """Return "" for other volumes, and for a user who may not read volumes and nodes."""
    if not (view.may_read(PERSISTENT_VOLUMES, "", "") and view.may_read(NODES, "", "")):
        return ""
    volume = view.get(PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName", ""))
    return node_name_of_local_volume(volume) if volume and is_local_path_volume(volume) else ""


def _diagnose_pending_pvc(
    view: UserScopedLister, subject: DiagnosedObjectRef, claim: PersistentVolumeClaim
) -> Finding | None:
    name = storage_class_of(claim)
    if not name and not claim["spec"].get("volumeName"):
        step = "create it again with a class of `decube get storageclasses`, or create a volume"
        return Finding(subject, "NoStorageClass", "has no StorageClass and no volume", step)
    warning = view.last_warning_event_message(
        claim, "ProvisioningFailed", "FailedBinding", "VolumeMismatch"
    )
    message = f"is not bound: {warning or 'no volume was provided'}"
    unbound = Finding(subject, "Unbound", message, "check the provisioner of its StorageClass")
    if name and view.may_read(STORAGE_CLASSES, "", name):
        storage_class = view.get(STORAGE_CLASSES, "", name)
        if storage_class is None:
            hint = "create it, or use one of `decube get storageclasses`"
            cause = view.diagnose_missing_object(
                DiagnosedObjectRef(STORAGE_CLASSES, "", name), hint
            )
            return Finding(subject, "Unbound", "is not bound", cause=cause)
        is_delayed = storage_class.get("volumeBindingMode") == "WaitForFirstConsumer"
        if is_delayed and SELECTED_NODE not in annotations_of(claim) and not warning:
            return None
    elif name and not warning:
        return None  # It may only be waiting for its first pod.
    return unbound if warning or not view.is_recently_created(claim) else None
