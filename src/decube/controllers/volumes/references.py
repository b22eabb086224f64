"""Reads the references between pods, claims, volumes and attachments from the watch caches.

Watches need them on every event, so only these fields are decoded.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS
from decube.kube.volumes import ephemeral_claim_name, is_claim_owned_by_pod

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import PersistentVolume, Pod, VolumeAttachment
    from decube.kube.metadata import ObjectKey


class _PartialObjectBase(msgspec.Struct, frozen=True, rename="camel"):
    """The base class of structs that decode only some fields of a Kubernetes object."""


class _PersistentVolumeClaimVolumeSource(_PartialObjectBase, frozen=True):
    claim_name: str = ""


class _PartialPodVolume(_PartialObjectBase, frozen=True):
    name: str = ""
    persistent_volume_claim: _PersistentVolumeClaimVolumeSource | None = None
    ephemeral: _PartialObjectBase | None = None


class _PartialPodSpec(_PartialObjectBase, frozen=True):
    volumes: tuple[_PartialPodVolume, ...] | None = None


class _PartialPod(_PartialObjectBase, frozen=True):
    spec: _PartialPodSpec = _PartialPodSpec()


class _ClaimRef(_PartialObjectBase, frozen=True):
    namespace: str = ""
    name: str = ""


class _PartialCsiPersistentVolumeSource(_PartialObjectBase, frozen=True):
    driver: str = ""
    volume_handle: str = ""


class _VolumeAttachmentSource(_PartialObjectBase, frozen=True):
    persistent_volume_name: str = ""


class _PartialPvPvcOrAttachmentSpec(_PartialObjectBase, frozen=True):
    volume_name: str = ""
    claim_ref: _ClaimRef = _ClaimRef()
    csi: _PartialCsiPersistentVolumeSource = _PartialCsiPersistentVolumeSource()
    source: _VolumeAttachmentSource = _VolumeAttachmentSource()


class _PartialPvPvcOrAttachment(_PartialObjectBase, frozen=True):
    """The fields by which a claim, volume or VolumeAttachment refers to other objects."""

    spec: _PartialPvPvcOrAttachmentSpec = _PartialPvPvcOrAttachmentSpec()


_POD: Final = new_partial_object_decoder(_PartialPod)
_STORAGE_OBJECT: Final = new_partial_object_decoder(_PartialPvPvcOrAttachment)


def _volumes_of_pod(pod: CachedObject[Pod]) -> tuple[_PartialPodVolume, ...]:
    try:
        return pod.decode_selected_fields(_POD).spec.volumes or ()
    except msgspec.ValidationError:
        return ()  # a record of the flat pod API, whose `spec` is not validated


def claim_names_of_pod(pod: CachedObject[Pod]) -> list[str]:
    """Return the names of the claims that a pod mounts, including generic ephemeral volumes."""
    names = []
    for volume in _volumes_of_pod(pod):
        if volume.persistent_volume_claim is not None:
            names.append(volume.persistent_volume_claim.claim_name)
        if volume.ephemeral is not None:
            names.append(ephemeral_claim_name(pod.name, volume.name))
    return names


def has_ephemeral_volume(pod: CachedObject[Pod]) -> bool:
    """Return whether a pod has a generic ephemeral volume."""
    return pod.raw_json_contains(b'"ephemeral"') and any(
        volume.ephemeral is not None for volume in _volumes_of_pod(pod)
    )


def scheduled_pods_using_claim(claim_key: ObjectKey, snapshot: CacheSnapshot) -> Iterator[Pod]:
    """Yield the pods that have a node and mount a claim. An ephemeral one must be their own."""
    namespace, name = claim_key
    if not namespace:
        return
    claim = snapshot.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
    for cached in _PODS_BY_CLAIM.find(snapshot, name, namespace):
        if cached.node_name:
            pod = snapshot.decode_full_object(cached)
            if claim is None or does_pod_name_claim(pod, name) or is_claim_owned_by_pod(claim, pod):
                yield pod


def does_pod_name_claim(pod: Pod, name: str) -> bool:
    """Return whether a pod has a claim in a `claimName`, not only as an ephemeral volume."""
    sources = (volume.get("persistentVolumeClaim", {}) for volume in pod["spec"]["volumes"])
    return any(source.get("claimName") == name for source in sources)


def claim_ref_namespace_and_name(volume: CachedObject[PersistentVolume]) -> ObjectKey:
    """Return the namespace and name in a volume's `claimRef`, which are empty without one."""
    reference = volume.decode_selected_fields(_STORAGE_OBJECT).spec.claim_ref
    return reference.namespace, reference.name


def csi_driver_and_handle(volume: CachedObject[PersistentVolume]) -> tuple[str, str]:
    """Return what identifies the disk of a PersistentVolume, or empty strings if it is not CSI."""
    source = volume.decode_selected_fields(_STORAGE_OBJECT).spec.csi
    return source.driver, source.volume_handle


def pv_name_of_attachment(attachment: CachedObject[VolumeAttachment]) -> str:
    """Return `spec.source.persistentVolumeName` of a VolumeAttachment, or ""."""
    return attachment.decode_selected_fields(_STORAGE_OBJECT).spec.source.persistent_volume_name


def map_to_unbound_claims(_: CachedObject, snapshot: CacheSnapshot) -> list[ObjectKey]:
    """Map any object to all claims without a `volumeName`."""
    return CLAIMS_BY_VOLUME_NAME.find_keys(snapshot, "")


_PODS_BY_CLAIM: Final = ObjectIndex(PODS, claim_names_of_pod)
CLAIMS_BY_VOLUME_NAME: Final = ObjectIndex(
    PERSISTENT_VOLUME_CLAIMS,
    lambda claim: [claim.decode_selected_fields(_STORAGE_OBJECT).spec.volume_name],
)
VOLUMES_BY_CLAIM: Final = ObjectIndex(
    PERSISTENT_VOLUMES, lambda volume: [claim_ref_namespace_and_name(volume)]
)
VOLUMES_BY_CSI_HANDLE: Final = ObjectIndex(
    PERSISTENT_VOLUMES, lambda volume: [csi_driver_and_handle(volume)]
)
ATTACHMENTS_BY_VOLUME: Final = ObjectIndex(
    VOLUME_ATTACHMENTS, lambda attachment: [pv_name_of_attachment(attachment)]
)
