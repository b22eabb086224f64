"""The annotations and states of the PersistentVolumes of the built-in local-path provisioner.

An agent deletes a directory only if its PersistentVolume requests that, never because the object is
absent. It reports the directory's state in the annotation `STATE`, and a finalizer keeps the object
until the files are gone:

    Pending -> Present <-> Missing        on request: Deleted, or Kept

Restoring a backup can bring an old deletion request back. So the agent increments a generation
whenever a volume's use changes, in the annotation `GENERATION` and on its disk. It keeps the files
if the request has a lower generation, and creates no directory for a `Pending` with a lower one.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.nodes import LABEL_HOSTNAME
from decube.kube.volumes import LOCAL_PROVISIONER, PROVISIONED_BY

if TYPE_CHECKING:
    from decube.kube.api import (
        Node,
        NodeSelectorTerm,
        ObjectMeta,
        PersistentVolume,
        PersistentVolumeSpec,
    )

NODE_LABEL: Final = "volumes.decube.io/node"
"""An agent watches the volumes that have its node's name in this label."""
STATE: Final = "volumes.decube.io/state"
GENERATION: Final = "volumes.decube.io/generation"
DELETED_CLAIM: Final = "volumes.decube.io/deleted-claim"
"""The annotation that holds the uid of a volume's claim once a user has deleted the claim."""
FINALIZER: Final = "volumes.decube.io/files"
MOVING: Final = "volumes.decube.io/moving"
"""The move that keeps pods away from a claim, or that has created a volume and not yet ended."""
MOVER: Final = "system:decube:volume-mover"
"""The only user who may change the `volumeName` of a claim, and only of one that is `MOVING`."""
SIZES_PATH: Final = "/stats/local-volumes"
"""The route of the kubelet API with the used bytes of each directory, by name."""
ORPHANS: Final = "volumes.decube.io/orphans"
"""A Node annotation: a `OnDiskVolumeRecord` by name for each directory without a volume."""


class VolumeDirectoryState(StrEnum):
    """The state of a local PersistentVolume's directory, as the node's agent reports it."""

    PENDING = "Pending"
    """The first pod gets an empty directory. In no other state is one created."""
    PRESENT = "Present"
    MISSING = "Missing"
    DELETED = "Deleted"
    KEPT = "Kept"
    """The deletion request is outdated, so the directory becomes an orphan."""


class OnDiskVolumeRecord(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """What a node stores about a local volume's directory: its last claim, size and policy.

    `claim` is `NAMESPACE/NAME`, and `policy` is the reclaim policy.
    """

    generation: int = 0
    policy: str = "Delete"
    claim: str = ""
    claim_uid: str = ""
    pod_uid: str = ""
    capacity: str = ""
    storage_class: str = ""
    access_modes: tuple[str, ...] = ()


def is_local_path_volume(volume: PersistentVolume) -> bool:
    """Return whether the built-in local provisioner created a volume."""
    return annotations_of(volume).get(PROVISIONED_BY) == LOCAL_PROVISIONER


def node_name_of_local_volume(volume: PersistentVolume) -> str:
    """Return the hostname in a local volume's `nodeAffinity`, "" if it has none."""
    required = volume["spec"].get("nodeAffinity", {}).get("required", {})
    for term in required.get("nodeSelectorTerms") or ():
        for expression in term.get("matchExpressions") or ():
            if expression["key"] == LABEL_HOSTNAME and expression.get("values"):
                return expression["values"][0]
    return ""


def volume_directory_state(volume: PersistentVolume) -> str:
    """Return the `VolumeDirectoryState` of a local volume, "" if no agent has reported one."""
    return annotations_of(volume).get(STATE, "")


def predates_directory_states(volume: PersistentVolume) -> bool:
    """Return whether an older release made a volume, and no agent has seen its directory since."""
    return GENERATION not in annotations_of(volume)


def local_pv_generation_annotation(volume: PersistentVolume) -> int:
    """Return a local PV's generation annotation as an integer, or 0 if it is missing or invalid.

    The node agent uses this counter to detect stale requests to delete the volume's files.
    """
    generation = annotations_of(volume).get(GENERATION, "")
    return int(generation) if generation.isdecimal() else 0


def to_on_disk_volume_record(volume: PersistentVolume) -> OnDiskVolumeRecord:
    """Return a local PV's claim, size and reclaim policy, as its node stores them on disk."""
    spec = volume["spec"]
    reference = spec.get("claimRef") or {}
    return OnDiskVolumeRecord(
        generation=local_pv_generation_annotation(volume),
        policy=spec["persistentVolumeReclaimPolicy"],
        claim=f"{reference.get('namespace')}/{reference.get('name')}" if reference else "",
        claim_uid=reference.get("uid", ""),
        capacity=str(spec["capacity"]["storage"]),
        storage_class=spec.get("storageClassName", ""),
        access_modes=tuple(spec["accessModes"]),
    )


def is_local_pv_data_deletion_requested(volume: PersistentVolume) -> bool:
    """Return whether a user asked to delete a local volume's files, by deleting the PV or PVC.

    Returns False if the volume is bound, if its reclaim policy is not `Delete`, or if it is only
    `Released` because its claim is missing from the store.
    """
    spec, phase = volume["spec"], volume.get("status", {}).get("phase")
    if spec.get("persistentVolumeReclaimPolicy") != "Delete" or phase == "Bound":
        return False
    claim_uid = (spec.get("claimRef") or {}).get("uid")
    if claim_uid and phase != "Released":
        return False  # It is about to be bound.
    deleted_claim = annotations_of(volume).get(DELETED_CLAIM)
    return is_terminating(volume) or bool(claim_uid and deleted_claim == claim_uid)


def local_volume_path_and_affinity(node: str, name: str) -> PersistentVolumeSpec:
    """Return `spec.local` and `spec.nodeAffinity` of a local volume on a node."""
    term: NodeSelectorTerm = {
        "matchExpressions": [{"key": LABEL_HOSTNAME, "operator": "In", "values": [node]}]
    }
    return {
        "local": {"path": f"/var/lib/decube/agent/storage/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }


def new_local_volume_metadata(
    node: str, name: str, state: VolumeDirectoryState, generation: int = 0
) -> ObjectMeta:
    """Return the `ObjectMeta` of a new local PersistentVolume."""
    return {
        "name": name,
        "labels": {NODE_LABEL: node},
        "annotations": {
            PROVISIONED_BY: LOCAL_PROVISIONER,
            STATE: str(state),
            GENERATION: str(generation),
        },
        "finalizers": [FINALIZER],
    }


def orphaned_volume_directories(node: Node) -> dict[str, OnDiskVolumeRecord]:
    """Return the directories without a PersistentVolume that a node's agent has reported."""
    try:
        return msgspec.json.decode(
            annotations_of(node).get(ORPHANS, "{}"), type=dict[str, OnDiskVolumeRecord]
        )
    except msgspec.DecodeError:
        return {}
