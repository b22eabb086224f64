"""What all that deals with persistent volumes has in common."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

MADE_BY: Final = "pv.kubernetes.io/provisioned-by"
WANTED_FROM: Final = "volume.kubernetes.io/storage-provisioner"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
LOCAL: Final = "decube.io/local"
"""Makes volumes on the disks of nodes."""
OFFERS_LOCAL: Final = "agent.decube.io/volumes"
"""The annotation of nodes whose agents know such volumes."""
OLD_CLASS: Final = "volume.beta.kubernetes.io/storage-class"
"""An annotation that named the class before there was a field for it."""


def class_of(item: Object) -> str:
    """Return the storage class of a claim or volume, "" if it has none."""
    annotated = item["metadata"].get("annotations", {}).get(OLD_CLASS)
    found: str = item["spec"].get("storageClassName", "") if annotated is None else annotated
    return found


def is_wanted(claim: Object, provisioner: str) -> bool:
    """Return whether a claim waits for a volume of a provisioner."""
    wanted_from = claim["metadata"].get("annotations", {}).get(WANTED_FROM)
    return bool(wanted_from == provisioner and not claim["spec"].get("volumeName"))


def belongs_to(volume: Object, claim: Object) -> bool:
    """Return whether a volume is bound to a claim. A claim can name any volume."""
    reference = volume["spec"].get("claimRef") or {}
    return bool(reference.get("uid") == claim["metadata"]["uid"])


def name_for(claim: Object) -> str:
    """Return the name of the volume that is made for a claim."""
    return f"pvc-{claim['metadata']['uid']}"


def volume_for(claim: Object, provisioner: str, source: Object) -> Object:
    """Return a volume for a claim. `source` is the part of its spec that says where it is."""
    metadata, spec = claim["metadata"], claim["spec"]
    reference = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    reference |= {field: metadata[field] for field in ("namespace", "name", "uid")}
    return {
        "metadata": {"name": name_for(claim), "annotations": {MADE_BY: provisioner}},
        "spec": {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "storageClassName": spec.get("storageClassName", ""),
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": reference,
            **source,
        },
    }


def is_left(volume: Object, provisioner: str) -> bool:
    """Return whether a volume of a provisioner has to go, because its claim is gone."""
    metadata = volume["metadata"]
    return bool(
        metadata.get("annotations", {}).get(MADE_BY) == provisioner
        and volume.get("status", {}).get("phase") == "Released"
        and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete"
        and not metadata.get("deletionTimestamp")
    )


# MERGED What the controller and the agents know about attaching CSI volumes to nodes.


def must_attach(driver: Object | None) -> bool:
    """Return whether the volumes of a driver are attached to a node before they are mounted."""
    return driver is None or driver["spec"].get("attachRequired") is not False


def attachment_name(source: Object, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume and a node."""
    text = f"{source['volumeHandle']}{source['driver']}{node}"
    return f"csi-{sha256(text.encode()).hexdigest()}"


def name_in_use(handle: str, driver: str) -> str:
    """Return how the status of a node names a mounted volume."""
    return f"kubernetes.io/csi/{driver}^{handle}"
