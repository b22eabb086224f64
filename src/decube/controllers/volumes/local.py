"""The built-in provisioner of volumes on the local disks of nodes.

The StorageClass `local` has `WaitForFirstConsumer`, so each volume is created on the node that the
scheduler selected. That node's agent creates the directory for the first pod, and deletes it only
on an explicit request. `kube/local_volumes.py` has the protocol between the two.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    plan_delete,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import (
    Watch,
    map_object_to_own_key,
    spec_labels_or_owners_changed,
)
from decube.controllers.volumes.references import map_to_unbound_claims
from decube.kube.api import Node, PersistentVolume, PersistentVolumeClaim, StorageClass
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from decube.kube.local_volumes import (
    FINALIZER,
    NODE_LABEL,
    VolumeDirectoryState,
    is_local_path_volume,
    is_local_pv_data_deletion_requested,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import (
    annotations_of,
    has_finalizer,
    is_terminating,
    labels_of,
    with_finalizer,
    with_metadata,
)
from decube.kube.volume_kinds import VolumeKind, kind_for_claim, stated_kind, with_kind
from decube.kube.volume_snapshots.objects import data_source_of
from decube.kube.volumes import (
    IS_DEFAULT_STORAGE_CLASS,
    LOCAL_PROVISIONER,
    SELECTED_NODE,
    SUPPORTS_LOCAL_VOLUMES,
    claim_awaits_provisioner,
    is_wait_for_first_consumer,
    new_provisioned_volume,
    provisioned_volume_name,
    should_provisioner_delete_pv,
    storage_class_of,
)

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

_NODE_POLL_S: Final = 30.0
_VOLUME_KEPT: Final = warning_event(
    "VolumeKept",
    "The claim is gone, but no request to delete it was recorded, so the files stay. "
    "Use `decube volumes adopt` or `decube volumes remove`.",
)
_STORAGE_CLASS: Final[StorageClass] = {
    "metadata": {
        "name": "local",
        "annotations": {IS_DEFAULT_STORAGE_CLASS: "true"},
    },
    "provisioner": LOCAL_PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}


class LocalStorageClassBootstrapController(Controller[Node]):
    """Creates the StorageClass `local` if no StorageClass exists and a node has local storage."""

    name = "local-storageclass-controller"
    kind = NODES
    watches = (Watch(NODES, map_object_to_own_key, spec_labels_or_owners_changed),)
    reads = (STORAGE_CLASSES,)

    @override
    def plan(self, node: Node, snapshot: CacheSnapshot) -> ReconcilePlan:
        if SUPPORTS_LOCAL_VOLUMES not in annotations_of(node) or any(
            snapshot.list_undecoded_objects(STORAGE_CLASSES)
        ):
            return ReconcilePlan()
        return ReconcilePlan([CreateStep(STORAGE_CLASSES, _STORAGE_CLASS)])


class LocalProvisionerController(Controller[PersistentVolumeClaim]):
    """Creates a node-local PersistentVolume for a claim once the scheduler has selected a node."""

    name = "local-provisioner-controller"
    kind = PERSISTENT_VOLUME_CLAIMS
    watches = (Watch(STORAGE_CLASSES, map_to_unbound_claims),)

    @override
    def plan(self, claim: PersistentVolumeClaim, snapshot: CacheSnapshot) -> ReconcilePlan:
        storage_class = snapshot.get(STORAGE_CLASSES, "", storage_class_of(claim))
        if storage_class is None or not claim_awaits_provisioner(claim, LOCAL_PROVISIONER):
            return ReconcilePlan()  # `ClaimBindingController` reports a missing class.
        if data_source_of(claim):
            return ReconcilePlan()  # `CloneProvisionerController` has it.
        if reason := unsupported_claim_reason(claim, storage_class):
            return ReconcilePlan(events=[warning_event("ProvisioningFailed", reason)])
        if not (node_name := annotations_of(claim).get(SELECTED_NODE)):
            return ReconcilePlan()
        name = provisioned_volume_name(claim)
        volume = new_provisioned_volume(
            claim, storage_class, local_volume_path_and_affinity(node_name, name)
        )
        volume["metadata"] = new_local_volume_metadata(
            node_name, name, VolumeDirectoryState.PENDING
        )
        volume = with_kind(volume, kind_for_claim(claim, storage_class))
        return ReconcilePlan([CreateStep(PERSISTENT_VOLUMES, volume)])


def unsupported_claim_reason(claim: PersistentVolumeClaim, storage_class: StorageClass) -> str:
    """Return why no local volume can satisfy a claim, or ""."""
    if not is_wait_for_first_consumer(storage_class) and SELECTED_NODE not in annotations_of(claim):
        return f"{LOCAL_PROVISIONER} needs a class with volumeBindingMode: WaitForFirstConsumer"
    if (kind := stated_kind(claim, storage_class)) and kind not in VolumeKind:
        return f"{LOCAL_PROVISIONER} has no volumes of the kind {kind}: use {', '.join(VolumeKind)}"
    spec = claim["spec"]
    unsupported = {
        "this dataSourceRef": spec.get("dataSourceRef") and not data_source_of(claim),
        "selector": any(spec.get("selector", {}).values()),
        "volumeAttributesClassName": spec.get("volumeAttributesClassName"),
        "volumeMode: Block": spec["volumeMode"] == "Block",
    }
    field = next((field for field, is_set in unsupported.items() if is_set), "")
    return field and f"{LOCAL_PROVISIONER} does not support {field}"


class LocalVolumeCleanupController(Controller[PersistentVolume]):
    """Deletes a local PersistentVolume once the node's agent has applied its reclaim policy.

    Also adds the node label and the cleanup finalizer to volumes that older DeCube releases created
    without them.
    """

    name = "local-volume-cleanup-controller"
    kind = PERSISTENT_VOLUMES
    reads = (NODES,)

    @override
    def plan(self, volume: PersistentVolume, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not is_local_path_volume(volume):
            return ReconcilePlan()
        if _can_delete_local_pv(volume, snapshot):
            return ReconcilePlan([plan_delete(volume, finalizer=FINALIZER)])
        plan = ReconcilePlan()
        if _with_local_pv_label_and_finalizer(volume) != volume:
            plan.steps.append(plan_update(volume, _with_local_pv_label_and_finalizer))
        if is_local_pv_data_deletion_requested(volume):
            plan.requeue_after_s = _NODE_POLL_S
        elif should_provisioner_delete_pv(volume, LOCAL_PROVISIONER):
            plan.events.append(_VOLUME_KEPT)
        return plan


def _can_delete_local_pv(volume: PersistentVolume, snapshot: CacheSnapshot) -> bool:
    """Return whether a local PersistentVolume can be deleted without waiting for its node."""
    state = volume_directory_state(volume)
    if is_terminating(volume) and not has_finalizer(volume, FINALIZER):
        return False  # already released by this controller
    if is_local_pv_data_deletion_requested(volume):
        is_node_deleted = snapshot.get(NODES, "", node_name_of_local_volume(volume)) is None
        settled_states = (
            VolumeDirectoryState.PENDING,
            VolumeDirectoryState.DELETED,
            VolumeDirectoryState.KEPT,
        )
        return is_node_deleted or state in settled_states
    if is_terminating(volume):
        is_retained = volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete"
        return is_retained and volume["status"].get("phase") != "Bound"
    return (
        should_provisioner_delete_pv(volume, LOCAL_PROVISIONER)
        and state == VolumeDirectoryState.PENDING
    )


def _with_local_pv_label_and_finalizer(volume: PersistentVolume) -> PersistentVolume:
    """Give a local PersistentVolume its node label, and the finalizer for its files' cleanup."""
    labels = {**labels_of(volume), NODE_LABEL: node_name_of_local_volume(volume)}
    volume = with_metadata(volume, {"labels": labels})
    return volume if is_terminating(volume) else with_finalizer(volume, FINALIZER)
