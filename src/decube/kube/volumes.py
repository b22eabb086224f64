"""Helpers for PersistentVolumes and claims: storage classes, provisioning and CSI attachment."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    metadata_of,
    name_of,
    namespace_of,
    uid_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import (
        CSIDriver,
        CSIPersistentVolumeSource,
        ObjectReference,
        PersistentVolume,
        PersistentVolumeClaim,
        PersistentVolumeSpec,
        Pod,
        StorageClass,
    )
    from decube.kube.metadata import KubernetesObject

PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
STORAGE_PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
"""The annotation of a claim whose binding to a volume is complete."""
BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
"""The annotation of a volume or claim that the control plane bound, not a user."""
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
IS_DEFAULT_STORAGE_CLASS: Final = "storageclass.kubernetes.io/is-default-class"
DEFAULT_STORAGE_CLASS_ANNOTATIONS: Final = (
    IS_DEFAULT_STORAGE_CLASS,
    "storageclass.beta.kubernetes.io/is-default-class",
)
BETA_MOUNT_OPTIONS: Final = "volume.beta.kubernetes.io/mount-options"
"""The deprecated annotation that takes precedence over `spec.mountOptions`."""
BETA_STORAGE_CLASS: Final = "volume.beta.kubernetes.io/storage-class"
"""The deprecated annotation that takes precedence over `spec.storageClassName`."""
LOCAL_PROVISIONER: Final = "decube.io/local"
"""The built-in provisioner, whose volumes are directories on the disks of nodes."""
SUPPORTS_LOCAL_VOLUMES: Final = "agent.decube.io/volumes"
"""The annotation of nodes whose agent supports the built-in provisioner."""


def is_wait_for_first_consumer(storage_class: StorageClass | None) -> bool:
    """Return whether the claims of a class are bound only once a pod has a node."""
    return (storage_class or {}).get("volumeBindingMode") == "WaitForFirstConsumer"


def storage_class_of(volume_or_claim: PersistentVolume | PersistentVolumeClaim) -> str:
    """Return the storage class of a volume or claim, or "". Like `GetPersistentVolumeClass`."""
    annotated = annotations_of(volume_or_claim).get(BETA_STORAGE_CLASS)
    return volume_or_claim["spec"].get("storageClassName", "") if annotated is None else annotated


def needs_default_storage_class(claim: PersistentVolumeClaim) -> bool:
    """Return whether a PVC's storage class is unset. An explicit "" counts as set."""
    is_annotated = BETA_STORAGE_CLASS in annotations_of(claim)
    return not is_annotated and claim["spec"].get("storageClassName") is None


def newest_default_class_name(
    classes: Iterable[KubernetesObject], annotations: tuple[str, ...]
) -> str:
    """Return the name of the newest class annotated as default, such as a StorageClass, or "".

    If creation timestamps are equal, the alphabetically first name wins.
    """
    defaults = [
        metadata_of(candidate)
        for candidate in sorted(classes, key=name_of)
        if any(annotations_of(candidate).get(key) == "true" for key in annotations)
    ]
    if not defaults:
        return ""
    return max(defaults, key=lambda metadata: metadata.get("creationTimestamp") or "")["name"]


def is_volume_bound_to_claim(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether a volume's `claimRef` has the uid of a claim.

    Ignores the claim's `volumeName`, because the claim's author can name any volume.
    """
    reference = volume["spec"].get("claimRef") or {}
    return reference.get("uid") == uid_of(claim)


def new_claim_ref(claim: PersistentVolumeClaim) -> ObjectReference:
    """Return the `claimRef` that binds a volume to a claim."""
    return {
        "kind": "PersistentVolumeClaim",
        "apiVersion": "v1",
        "namespace": namespace_of(claim),
        "name": name_of(claim),
        "uid": uid_of(claim),
    }


def ephemeral_claim_name(pod_name: str, volume_name: str) -> str:
    """Return the claim name of a generic ephemeral volume, like `ephemeral.VolumeClaimName`."""
    return f"{pod_name}-{volume_name}"


def claim_awaits_provisioner(claim: PersistentVolumeClaim, provisioner: str) -> bool:
    """Return whether an unbound claim is waiting for the given provisioner to create a volume."""
    is_responsible = annotations_of(claim).get(STORAGE_PROVISIONER) == provisioner
    return is_responsible and not claim["spec"].get("volumeName")


def provisioned_volume_name(claim: PersistentVolumeClaim) -> str:
    """Return the name of the dynamically provisioned volume of a claim."""
    return f"pvc-{uid_of(claim)}"


def new_provisioned_volume(
    claim: PersistentVolumeClaim, storage_class: StorageClass, source: PersistentVolumeSpec
) -> PersistentVolume:
    """Return a new volume that is pre-bound to a claim. `source` is merged into its spec."""
    spec = claim["spec"]
    return {
        "metadata": {
            "name": provisioned_volume_name(claim),
            "annotations": {PROVISIONED_BY: storage_class["provisioner"]},
        },
        "spec": {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "storageClassName": storage_class_of(claim),
            "volumeMode": spec.get("volumeMode", "Filesystem"),
            "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy", "Delete"),
            "claimRef": new_claim_ref(claim),
            **source,
        },
    }


def should_provisioner_delete_pv(volume: PersistentVolume, provisioner: str) -> bool:
    """Return whether a provisioner must delete its volume: `Released`, with the policy `Delete`."""
    return (
        annotations_of(volume).get(PROVISIONED_BY) == provisioner
        and volume.get("status", {}).get("phase") == "Released"
        and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete"
        and not is_terminating(volume)
    )


def csi_driver_requires_attach(driver: CSIDriver | None) -> bool:
    """Return a CSI driver's `attachRequired`, which is true without a CSIDriver object."""
    return driver is None or driver["spec"].get("attachRequired") is not False


def volume_attachment_name(source: CSIPersistentVolumeSource, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume and a node, like `getAttachmentName`."""
    identity = f"{source['volumeHandle']}{source['driver']}{node}"
    return f"csi-{sha256(identity.encode()).hexdigest()}"


def csi_volume_name_in_node_status(handle: str, driver: str) -> str:
    """Return the name of a CSI volume in a node's `volumesInUse` and `volumesAttached`."""
    return f"kubernetes.io/csi/{driver}^{handle}"


def is_claim_owned_by_pod(claim: PersistentVolumeClaim, pod: Pod) -> bool:
    """Return whether a claim was created for a pod, like `ephemeral.VolumeIsForPod`."""
    owner = controller_of(claim)
    return owner is not None and owner["uid"] == uid_of(pod)
