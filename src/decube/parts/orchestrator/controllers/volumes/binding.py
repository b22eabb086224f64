"""Binds claims to volumes, and releases volumes whose claims are gone.

One plan changes one object, and the next plan continues when the caches have the change:

    volume: claimRef    claim: volumeName    volume: Bound    claim: Bound

A volume has at most one claim, because its reference is only set while there is none. For a class
that waits for the first consumer, the scheduler sets it. Programs of others make and delete the
volumes of a class: an annotation of the claim names the one that is to act.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.runtime.plan import (
    Plan,
    PlanNote,
    change_of,
    status_change,
)
from decube.parts.orchestrator.controllers.volume_matching import (
    find_volume,
    is_reserved_for,
    mismatch,
)
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    STORAGE_CLASSES,
)
from decube.parts.orchestrator.model.metadata import name_of, uid_of
from decube.parts.orchestrator.model.volumes import (
    PROVISIONED_BY,
    SELECTED_NODE,
    STORAGE_PROVISIONER,
    storage_class_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
_PROVISIONERS: Final = (
    "volume.beta.kubernetes.io/storage-provisioner",
    STORAGE_PROVISIONER,
)
_NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
_LOST: Final = "Data on the volume is lost!"


class ClaimBinding:
    """Binds claims."""

    kind = PERSISTENT_VOLUME_CLAIMS
    uses: tuple[ResourceKind, ...] = (PERSISTENT_VOLUMES, STORAGE_CLASSES)
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a claim, or those that a changed volume or class may concern."""
        if kind is PERSISTENT_VOLUME_CLAIMS:
            yield kind.parse_key(entry.row.key)
            return
        name = f'"{kind.parse_key(entry.row.key)[1]}"'.encode()
        for claim in world.entries(PERSISTENT_VOLUME_CLAIMS):
            if b'"phase":"Bound"' not in claim.row.value or name in claim.row.value:
                yield PERSISTENT_VOLUME_CLAIMS.parse_key(claim.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the next step of a binding."""
        name = item["spec"].get("volumeName", "")
        volume = world.get(PERSISTENT_VOLUMES, "", name) if name else None
        if _COMPLETED in item["metadata"].get("annotations", {}):
            return _keep_bound(item, volume)
        if not name:
            return _find(item, world)
        if volume is None:
            return Plan()
        if "claimRef" in volume["spec"] and not is_reserved_for(volume, item):
            text = f'volume "{name}" already bound to a different claim.'
            return Plan(notes=[PlanNote("FailedBinding", text, is_warning=True)])
        if "claimRef" not in volume["spec"] and (reason := mismatch(volume, item)):
            text = f'Cannot bind to requested volume "{name}": {reason}'
            return Plan(notes=[PlanNote("VolumeMismatch", text, is_warning=True)])
        return _bind(item, volume)


def _find(claim: Object, world: Snapshot) -> Plan:
    """Bind a claim to any volume, or say what it waits for."""
    found = (
        world.get(STORAGE_CLASSES, "", storage_class_of(claim)) if storage_class_of(claim) else None
    )
    annotations = claim["metadata"].get("annotations", {})
    is_delayed = found is not None and found.get("volumeBindingMode") == "WaitForFirstConsumer"
    volume = find_volume(claim, world.all(PERSISTENT_VOLUMES), is_delayed=is_delayed)
    if volume is not None:
        return _bind(claim, volume)
    if is_delayed and SELECTED_NODE not in annotations:
        text = "waiting for first consumer to be created before binding"
        return Plan(notes=[PlanNote("WaitForFirstConsumer", text)])
    if found is None:
        return Plan(notes=[_without_class(claim)])
    provisioner: str = found["provisioner"]
    if provisioner == _NO_PROVISIONER:
        text = "no volume plugin matched name: kubernetes.io/no-provisioner"
        return Plan(notes=[PlanNote("ProvisioningFailed", text, is_warning=True)])
    text = (
        f"Waiting for a volume to be created either by the external provisioner '{provisioner}' or "
        "manually by the system administrator. If volume creation is delayed, please verify that "
        "the provisioner is running and correctly registered."
    )
    wanted: dict[str, str] = dict.fromkeys(_PROVISIONERS, provisioner)
    note = PlanNote("ExternalProvisioning", text)
    if wanted.items() <= annotations.items():
        return Plan(notes=[note])
    return Plan([change_of(claim, lambda item: _annotated(item, wanted))], notes=[note])


def _without_class(claim: Object) -> PlanNote:
    """Return what to say about a claim whose class does not exist."""
    if name := storage_class_of(claim):
        text = f'storageclass.storage.k8s.io "{name}" not found'
        return PlanNote("ProvisioningFailed", text, is_warning=True)
    text = "no persistent volumes available for this claim and no storage class is set"
    return PlanNote("FailedBinding", text)


def _bind(claim: Object, volume: Object) -> Plan:
    """Return the next step that binds a claim to a volume which is free or reserved for it."""
    reference = volume["spec"].get("claimRef", {})
    if reference.get("uid") != uid_of(claim):
        return Plan([change_of(volume, lambda item: _taken(item, claim))])
    annotations = claim["metadata"].get("annotations", {})
    name, chosen = name_of(volume), claim["spec"].get("volumeName")
    if chosen != name or _COMPLETED not in annotations:
        added = {_COMPLETED: "yes", **({} if chosen else {_BY_CONTROLLER: "yes"})}

        def change(item: Object) -> Object:
            if item["spec"].get("volumeName", name) != name:
                return item
            return {**_annotated(item, added), "spec": {**item["spec"], "volumeName": name}}

        return Plan([change_of(claim, change)])
    status = {
        **claim["status"],
        "phase": "Bound",
        "accessModes": volume["spec"]["accessModes"],
        "capacity": claim["status"].get("capacity") or volume["spec"]["capacity"],
    }
    return Plan([] if status == claim["status"] else [status_change(claim, status)])


def _taken(volume: Object, claim: Object) -> Object:
    """Return a volume that refers to a claim, unless it has another one."""
    reference = volume["spec"].get("claimRef")
    if reference is not None and not is_reserved_for(volume, claim):
        return volume
    own = {
        "kind": "PersistentVolumeClaim",
        "apiVersion": "v1",
        "namespace": claim["metadata"]["namespace"],
        "name": name_of(claim),
        "uid": uid_of(claim),
        "resourceVersion": claim["metadata"]["resourceVersion"],
    }
    changed = volume if reference else _annotated(volume, {_BY_CONTROLLER: "yes"})
    return {**changed, "spec": {**volume["spec"], "claimRef": own}}


def _keep_bound(claim: Object, volume: Object | None) -> Plan:
    """Complete a binding, or say that its volume is lost."""
    reason, text = "ClaimLost", f"Bound claim has lost its PersistentVolume. {_LOST}"
    if not claim["spec"].get("volumeName"):
        text = f"Bound claim has lost reference to PersistentVolume. {_LOST}"
    elif volume is not None:
        if "claimRef" not in volume["spec"] or is_reserved_for(volume, claim):
            return _bind(claim, volume)
        reason = "ClaimMisbound"
        text = "Two claims are bound to the same volume, this one is bound incorrectly"
    if claim["status"]["phase"] == "Lost":
        return Plan()
    kept = {name: part for name, part in claim["status"].items() if name == "conditions"}
    note = PlanNote(reason, text, is_warning=True)
    return Plan([status_change(claim, {**kept, "phase": "Lost"})], notes=[note])


def _annotated(item: Object, added: dict[str, str]) -> Object:
    metadata = item["metadata"]
    annotations = {**metadata.get("annotations", {}), **added}
    return {**item, "metadata": {**metadata, "annotations": annotations}}


class VolumePhases:
    """Keeps the phases of volumes, and releases those whose claims are gone."""

    kind = PERSISTENT_VOLUMES
    uses: tuple[ResourceKind, ...] = (PERSISTENT_VOLUME_CLAIMS,)
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a volume, or those that refer to a claim."""
        place = kind.parse_key(entry.row.key)
        if kind is PERSISTENT_VOLUMES:
            yield place
            return
        name = f'"{place[1]}"'.encode()
        for volume in world.entries(PERSISTENT_VOLUMES):
            if name in volume.row.value:
                yield PERSISTENT_VOLUMES.parse_key(volume.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the new phase, or the release of a volume that its claim does not use."""
        reference = item["spec"].get("claimRef", {})
        uid = reference.get("uid")
        if not uid:
            return _phase(item, "Available", world)
        claim = world.get(PERSISTENT_VOLUME_CLAIMS, reference["namespace"], reference["name"])
        if claim is None or uid_of(claim) != uid:
            return _released(item, reference, world)
        chosen = claim["spec"].get("volumeName", "")
        if chosen == name_of(item):
            return _phase(item, "Bound", world)
        if not chosen:
            return Plan()
        annotations = item["metadata"].get("annotations", {})
        is_own = item["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
        if PROVISIONED_BY in annotations and is_own:
            return _phase(item, "Released", world)
        return Plan([change_of(item, _unbound)])


def _phase(volume: Object, phase: str, world: Snapshot) -> Plan:
    if volume["status"].get("phase") == phase:
        return Plan()
    status: dict[str, object] = {"phase": phase, "lastPhaseTransitionTime": world.timestamp}
    return Plan([status_change(volume, status)])


def _released(volume: Object, reference: dict[str, Any], world: Snapshot) -> Plan:
    """Release a volume, when the store does not have its claim either."""
    if volume["status"].get("phase") in ("Released", "Failed"):
        return Plan()
    notes: list[PlanNote] = []
    status = {"phase": "Released", "lastPhaseTransitionTime": world.timestamp}
    policy = volume["spec"]["persistentVolumeReclaimPolicy"]
    is_provisioned = PROVISIONED_BY in volume["metadata"].get("annotations", {})
    if policy != "Retain" and not is_provisioned and "csi" not in volume["spec"]:
        verb = "deletable" if policy == "Delete" else "recyclable"
        text = f'no {verb} volume plugin matched for volume "{name_of(volume)}"'
        status |= {"phase": "Failed", "message": text}
        notes = [PlanNote(f"VolumeFailed{policy}", text, is_warning=True)]

    async def is_gone(resources: Registry) -> bool:
        try:
            found = await resources.get(
                PERSISTENT_VOLUME_CLAIMS, reference["namespace"], reference["name"]
            )
        except StatusError as error:
            return error.reason == "NotFound"
        return uid_of(found) != str(reference["uid"])

    change = change_of(volume, lambda item: {**item, "status": status}, "status", is_gone)
    return Plan([change], notes=notes)


def _unbound(volume: Object) -> Object:
    """Return a volume whose claim has another one. It stays reserved if its author wanted that."""
    metadata, spec = {**volume["metadata"]}, {**volume["spec"]}
    annotations = {**metadata.get("annotations", {})}
    if annotations.pop(_BY_CONTROLLER, None) is None:
        spec["claimRef"] = {name: one for name, one in spec["claimRef"].items() if name != "uid"}
    else:
        del spec["claimRef"]
        metadata["annotations"] = annotations
    return {**volume, "metadata": metadata, "spec": spec}
