"""Binds claims to volumes, and releases the volumes of deleted claims.

The two controllers correspond to `syncClaim` and `syncVolume` of upstream's PersistentVolume
controller. Each plan writes one object, and the next plan continues when the caches have the write:

    volume `claimRef` -> claim `volumeName` -> volume phase Bound -> claim phase Bound

A volume gets at most one claim, because `claimRef` is set only while it is empty. For a class with
`WaitForFirstConsumer`, the scheduler sets it. External provisioners create and delete volumes; an
annotation on the claim names the provisioner.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    Step,
    is_object_deleted_in_storage,
    plan_status_update,
    plan_status_update_unless_stale,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import Watch
from decube.controllers.volumes.matching import (
    WaitingClaims,
    find_available_volume,
    find_prebound_volume,
    is_volume_prebound_to_claim,
    volume_mismatch_reason,
)
from decube.controllers.volumes.references import (
    CLAIMS_BY_VOLUME_NAME,
    VOLUMES_BY_CLAIM,
    claim_ref_namespace_and_name,
    map_to_unbound_claims,
)
from decube.kube.api import (
    ObjectReference,
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeClaimStatus,
    PersistentVolumeStatus,
    StorageClass,
)
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from decube.kube.local_volumes import is_local_path_volume
from decube.kube.metadata import (
    ObjectKey,
    annotations_of,
    key_of,
    name_of,
    object_reference,
    uid_of,
    with_annotations,
)
from decube.kube.schema.json_values import deep_copy
from decube.kube.volumes import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    DEFAULT_STORAGE_CLASS_ANNOTATIONS,
    NO_PROVISIONER,
    PROVISIONED_BY,
    SELECTED_NODE,
    STORAGE_PROVISIONER,
    is_volume_bound_to_claim,
    is_wait_for_first_consumer,
    needs_default_storage_class,
    newest_default_class_name,
    storage_class_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.registry.service import Registry

_LOST_RACE_RETRY_S: Final = 0.05
_RETRY_S_MAX: Final = 15.0
"""Upstream's `pvclaimbinder-sync-period`."""
_EVENT_SOURCE: Final = "persistentvolume-controller"
_PROVISIONER_ANNOTATIONS: Final = (
    "volume.beta.kubernetes.io/storage-provisioner",
    STORAGE_PROVISIONER,
)
_VOLUME_FIELDS: Final = ("accessModes", "capacity", "currentVolumeAttributesClassName")


class ClaimBindingController(Controller[PersistentVolumeClaim]):
    """Binds a PersistentVolumeClaim to a matching volume, or asks a provisioner for one."""

    name = "persistentvolume-binder-controller"
    event_source = _EVENT_SOURCE
    kind = PERSISTENT_VOLUME_CLAIMS

    def __init__(self) -> None:
        self.watches = (
            Watch(PERSISTENT_VOLUME_CLAIMS, self._map_claim_to_claims),
            Watch(PERSISTENT_VOLUMES, self._map_volume_to_claims),
            Watch(STORAGE_CLASSES, map_to_unbound_claims),
        )
        self._waiting = WaitingClaims()
        # By unbound claim: the volume that it tried last, and the delay after that try.
        self._last_tries: dict[ObjectKey, tuple[str, float]] = {}

    def _map_claim_to_claims(
        self, claim: CachedObject[PersistentVolumeClaim], snapshot: CacheSnapshot
    ) -> Iterable[ObjectKey]:
        """Map a PVC to itself and, if a PV has woken it, to the next one that waits."""
        return [claim.key, *self._waiting.hand_over(claim.key, snapshot)]

    def _map_volume_to_claims(
        self, volume: CachedObject[PersistentVolume], snapshot: CacheSnapshot
    ) -> Iterable[ObjectKey]:
        """Map a PV to the PVCs that name it, and to its `claimRef` or else to waiting PVCs."""
        yield from CLAIMS_BY_VOLUME_NAME.find_keys(snapshot, volume.name)
        claim_key = claim_ref_namespace_and_name(volume)
        yield from [claim_key] if any(claim_key) else self._waiting.wake_for(volume, snapshot)

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._waiting.discard(key)
        self._last_tries.pop(key, None)

    @override
    def plan(self, claim: PersistentVolumeClaim, snapshot: CacheSnapshot) -> ReconcilePlan:
        self._waiting.discard(key_of(claim))
        last_try = self._last_tries.pop(key_of(claim), None)
        volume_name = claim["spec"].get("volumeName", "")
        volume = snapshot.get(PERSISTENT_VOLUMES, "", volume_name) if volume_name else None
        if BIND_COMPLETED in annotations_of(claim):
            return _plan_bound_claim_sync(claim, volume)
        if claim["status"]["phase"] == "Lost":  # A user removed the annotation, to bind it anew.
            return ReconcilePlan([_plan_unbound_claim_status(claim, "Pending")])
        if not volume_name:
            return self._plan_unbound_claim_sync(claim, snapshot, last_try)
        return ReconcilePlan() if volume is None else _plan_prebound_claim_sync(claim, volume)

    def _plan_unbound_claim_sync(
        self,
        claim: PersistentVolumeClaim,
        snapshot: CacheSnapshot,
        last_try: tuple[str, float] | None,
    ) -> ReconcilePlan:
        """Plan binding a PVC without `volumeName` to the best PV, if there is one."""
        class_name = storage_class_of(claim)
        storage_class = snapshot.get(STORAGE_CLASSES, "", class_name) if class_name else None
        volume = find_prebound_volume(claim, snapshot)
        if volume is None and is_wait_for_first_consumer(storage_class):  # The scheduler chooses.
            return _plan_default_class_or_provisioning(claim, storage_class, snapshot)
        volume = volume or find_available_volume(claim, snapshot)
        if volume is None:
            self._waiting.add(claim)
            return _plan_default_class_or_provisioning(claim, storage_class, snapshot)
        # If another claim gets the volume first, no event names this one. The same volume again
        # can mean that a webhook undoes the write.
        delay_s = _LOST_RACE_RETRY_S
        if last_try and last_try[0] == name_of(volume):
            delay_s = min(2 * last_try[1], _RETRY_S_MAX)
        self._last_tries[key_of(claim)] = name_of(volume), delay_s
        plan = _plan_next_pv_pvc_binding_step(claim, volume)
        plan.requeue_after_s = delay_s
        return plan


def _plan_prebound_claim_sync(
    claim: PersistentVolumeClaim, volume: PersistentVolume
) -> ReconcilePlan:
    """Plan binding a PVC to the PV in its `volumeName`, or report why that is not possible."""
    if "claimRef" in volume["spec"] and not is_volume_prebound_to_claim(volume, claim):
        message = f'volume "{name_of(volume)}" already bound to a different claim.'
        return ReconcilePlan(events=[warning_event("FailedBinding", message)])
    if "claimRef" not in volume["spec"] and (mismatch := volume_mismatch_reason(volume, claim)):
        message = f'Cannot bind to requested volume "{name_of(volume)}": {mismatch}'
        return ReconcilePlan(events=[warning_event("VolumeMismatch", message)])
    return _plan_next_pv_pvc_binding_step(claim, volume)


def _plan_default_class_or_provisioning(
    claim: PersistentVolumeClaim, storage_class: StorageClass | None, snapshot: CacheSnapshot
) -> ReconcilePlan:
    """Plan a default StorageClass or provisioning for a PVC, or report why it stays Pending."""
    if needs_default_storage_class(claim):
        classes = snapshot.list_all_objects(STORAGE_CLASSES)
        if default := newest_default_class_name(classes, DEFAULT_STORAGE_CLASS_ANNOTATIONS):
            return ReconcilePlan(
                [plan_update(claim, partial(_with_default_storage_class, name=default))]
            )
    if is_wait_for_first_consumer(storage_class) and SELECTED_NODE not in annotations_of(claim):
        message = "waiting for first consumer to be created before binding"
        return ReconcilePlan(events=[EventToRecord("WaitForFirstConsumer", message)])
    if storage_class is not None:
        return _plan_provisioner_annotation(claim, storage_class["provisioner"])
    if class_name := storage_class_of(claim):
        message = f'storageclass.storage.k8s.io "{class_name}" not found'
        return ReconcilePlan(events=[warning_event("ProvisioningFailed", message)])
    message = "no persistent volumes available for this claim and no storage class is set"
    return ReconcilePlan(events=[EventToRecord("FailedBinding", message)])


def _with_default_storage_class(claim: PersistentVolumeClaim, name: str) -> PersistentVolumeClaim:
    """Return an unbound PVC with the default StorageClass, like `assignDefaultStorageClass`."""
    if not needs_default_storage_class(claim) or claim["spec"].get("volumeName"):
        return claim
    return {**claim, "spec": {**claim["spec"], "storageClassName": name}}


def _plan_provisioner_annotation(claim: PersistentVolumeClaim, provisioner: str) -> ReconcilePlan:
    """Plan annotating a PVC with its provisioner, like `provisionClaimOperationExternal`."""
    if provisioner == NO_PROVISIONER:
        message = f"no volume plugin matched name: {provisioner}"
        return ReconcilePlan(events=[warning_event("ProvisioningFailed", message)])
    message = (
        f"Waiting for a volume to be created either by the external provisioner '{provisioner}' or "
        "manually by the system administrator. If volume creation is delayed, please verify that "
        "the provisioner is running and correctly registered."
    )
    plan = ReconcilePlan(events=[EventToRecord("ExternalProvisioning", message)])
    annotations: dict[str, str] = dict.fromkeys(_PROVISIONER_ANNOTATIONS, provisioner)
    if not annotations.items() <= annotations_of(claim).items():
        # The cache may lack a volume that is reserved for the claim. With a selected node, the
        # scheduler has decided to provision, and a pod is waiting.
        plan.is_irreversible = SELECTED_NODE not in annotations_of(claim)
        plan.steps.append(
            plan_update(claim, lambda current: with_annotations(current, annotations))
        )
    return plan


def _plan_bound_claim_sync(
    claim: PersistentVolumeClaim, volume: PersistentVolume | None
) -> ReconcilePlan:
    """Plan finishing the binding of a PVC annotated `bind-completed`, or marking it Lost."""
    if volume is None:
        lost = "its" if claim["spec"].get("volumeName") else "reference to"
        message = f"Bound claim has lost {lost} PersistentVolume. Data on the volume is lost!"
        event = warning_event("ClaimLost", message)
    elif "claimRef" not in volume["spec"] or is_volume_prebound_to_claim(volume, claim):
        return _plan_next_pv_pvc_binding_step(claim, volume)
    else:
        message = "Two claims are bound to the same volume, this one is bound incorrectly"
        event = warning_event("ClaimMisbound", message)
    if claim["status"]["phase"] == "Lost":
        return ReconcilePlan()
    return ReconcilePlan(
        [_plan_unbound_claim_status(claim, "Lost")], events=[event], is_irreversible=True
    )


def _plan_unbound_claim_status(claim: PersistentVolumeClaim, phase: str) -> Step:
    """Plan setting a PVC's phase, and clearing the fields that describe its volume."""
    status = {key: value for key, value in claim["status"].items() if key not in _VOLUME_FIELDS}
    return plan_status_update(claim, {**status, "phase": phase})


def _plan_next_pv_pvc_binding_step(
    claim: PersistentVolumeClaim, volume: PersistentVolume
) -> ReconcilePlan:
    """Return the next write that binds a claim to a volume that is free or reserved for it."""
    if volume["spec"].get("claimRef", {}).get("uid") != uid_of(claim):
        return ReconcilePlan(
            [plan_update(volume, partial(_with_claim_ref, claim=claim))], is_irreversible=True
        )
    volume_name, requested_name = name_of(volume), claim["spec"].get("volumeName")
    if requested_name != volume_name or BIND_COMPLETED not in annotations_of(claim):
        annotations = {BIND_COMPLETED: "yes"}
        if not requested_name:
            annotations[BOUND_BY_CONTROLLER] = "yes"

        def mutate(current: PersistentVolumeClaim) -> PersistentVolumeClaim:
            if current["spec"].get("volumeName", volume_name) != volume_name:
                return current
            current = with_annotations(current, annotations)
            return {**current, "spec": {**current["spec"], "volumeName": volume_name}}

        return ReconcilePlan([plan_update(claim, mutate)])
    status: PersistentVolumeClaimStatus = {
        **claim["status"],
        "phase": "Bound",
        "accessModes": volume["spec"]["accessModes"],
        "capacity": claim["status"].get("capacity") or volume["spec"]["capacity"],
    }
    attributes_class = volume["spec"].get("volumeAttributesClassName")
    if attributes_class and claim["status"]["phase"] == "Pending":
        # After the binding, the field belongs to the driver's resizer.
        status["currentVolumeAttributesClassName"] = attributes_class
    return ReconcilePlan([] if status == claim["status"] else [plan_status_update(claim, status)])


def _with_claim_ref(volume: PersistentVolume, claim: PersistentVolumeClaim) -> PersistentVolume:
    """Point a volume's `claimRef` to a claim, unless it already points to another one."""
    old_reference = volume["spec"].get("claimRef")
    if old_reference is not None and not is_volume_prebound_to_claim(volume, claim):
        return volume
    reference: ObjectReference = {
        **object_reference(claim),
        "apiVersion": "v1",
        "resourceVersion": claim["metadata"]["resourceVersion"],
    }
    if not old_reference:
        volume = with_annotations(volume, {BOUND_BY_CONTROLLER: "yes"})
    return {**volume, "spec": {**volume["spec"], "claimRef": reference}}


def _map_claim_to_volumes(
    claim: CachedObject[PersistentVolumeClaim], snapshot: CacheSnapshot
) -> Iterable[ObjectKey]:
    return VOLUMES_BY_CLAIM.find_keys(snapshot, claim.key)


class VolumeStatusController(Controller[PersistentVolume]):
    """Sets the phase of a PersistentVolume from the state of the claim in its `claimRef`."""

    name = "persistentvolume-status-controller"
    event_source = _EVENT_SOURCE
    kind = PERSISTENT_VOLUMES
    watches = (Watch(PERSISTENT_VOLUME_CLAIMS, _map_claim_to_volumes),)

    @override
    def plan(self, volume: PersistentVolume, snapshot: CacheSnapshot) -> ReconcilePlan:
        reference = volume["spec"].get("claimRef", {})
        if not reference.get("uid"):
            return _plan_volume_phase_update(volume, "Available", snapshot)
        reference = {"namespace": "", "name": "", **reference}
        claim = snapshot.get(PERSISTENT_VOLUME_CLAIMS, reference["namespace"], reference["name"])
        if claim is None or uid_of(claim) != reference["uid"]:
            return _plan_volume_release(volume, reference, snapshot)
        claimed_name = claim["spec"].get("volumeName", "")
        if claimed_name == name_of(volume):
            return _plan_volume_phase_update(volume, "Bound", snapshot)
        if not claimed_name:
            return ReconcilePlan()
        # The claim is bound to another volume.
        is_provisioned = PROVISIONED_BY in annotations_of(volume)
        is_deletable = (
            is_provisioned and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        )
        if is_deletable or is_local_path_volume(volume):  # No claim must get a moved one's files.
            return _plan_volume_phase_update(volume, "Released", snapshot)
        return ReconcilePlan([plan_update(volume, partial(_without_claim_binding, claim=claim))])


def _plan_volume_phase_update(
    volume: PersistentVolume, phase: str, snapshot: CacheSnapshot
) -> ReconcilePlan:
    if volume["status"].get("phase") == phase:
        return ReconcilePlan()
    status: PersistentVolumeStatus = {"phase": phase, "lastPhaseTransitionTime": snapshot.timestamp}
    return ReconcilePlan([plan_status_update_unless_stale(volume, status)])


def _plan_volume_release(
    volume: PersistentVolume, claim_ref: ObjectReference, snapshot: CacheSnapshot
) -> ReconcilePlan:
    """Plan setting a PV's phase to Released, or Failed if its reclaim policy is unsupported."""
    events = []
    status: PersistentVolumeStatus = {
        "phase": "Released",
        "lastPhaseTransitionTime": snapshot.timestamp,
    }
    policy = volume["spec"]["persistentVolumeReclaimPolicy"]
    has_reclaimer = PROVISIONED_BY in annotations_of(volume) or "csi" in volume["spec"]
    if policy != "Retain" and not has_reclaimer:
        capability = "deletable" if policy == "Delete" else "recyclable"
        message = f'no {capability} volume plugin matched for volume "{name_of(volume)}"'
        status |= {"phase": "Failed", "message": message}
        events.append(warning_event(f"VolumeFailed{policy}", message))
    # Without a name, the claim cannot be shown to be gone.
    if volume["status"].get("phase") in (status["phase"], "Failed") or not claim_ref["name"]:
        return ReconcilePlan()

    async def is_claim_deleted(registry: Registry) -> bool:
        key = (claim_ref["namespace"], claim_ref["name"])
        return await is_object_deleted_in_storage(
            registry, PERSISTENT_VOLUME_CLAIMS, key, claim_ref["uid"]
        )

    # Provisioners delete a Released volume, so it must not have got another claim meanwhile.
    release = plan_status_update_unless_stale(volume, status, is_claim_deleted)
    return ReconcilePlan([release], events=events)


def _without_claim_binding(
    volume: PersistentVolume, claim: PersistentVolumeClaim
) -> PersistentVolume:
    """Clear `claimRef`, or only its uid if a user pre-bound the volume. Like `unbindVolume`."""
    if not is_volume_bound_to_claim(volume, claim):
        return volume
    volume = deep_copy(volume)
    if annotations_of(volume).pop(BOUND_BY_CONTROLLER, None) is None:
        volume["spec"]["claimRef"].pop("uid", None)
    else:
        del volume["spec"]["claimRef"]
    return volume
