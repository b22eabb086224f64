"""The annotations and states of the PersistentVolumes of the built-in local-path provisioner.

An agent deletes a directory only if its PersistentVolume requests that, never because the object is
absent. It reports the directory's state in the annotation `STATE`, and a finalizer keeps the object
until the files are gone, or in the node's trash (`deleted_volumes/`):

    Pending -> Present <-> Missing        on request: Deleted, or Kept

Restoring a backup can bring an old deletion request back. So the agent increments a generation
whenever a volume's use changes, in the annotation `GENERATION` and on its disk. It keeps the files
if the request has a lower generation, and creates no directory for a `Pending` with a lower one.
"""

from __future__ import annotations

from datetime import datetime
from enum import StrEnum
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.deleted_volumes.deletions import ClaimDeletion, claim_deletion_of
from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.nodes import LABEL_HOSTNAME
from decube.kube.volume_kinds import KIND, VolumeKind, kind_of, kind_on_node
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
"""The annotation that holds the uid of a volume's claim once a user has deleted the claim.

Agents of all releases obey it, so it is only set on a volume that need not be kept.
"""
FINALIZER: Final = "volumes.decube.io/files"
MOVING: Final = "volumes.decube.io/moving"
"""The move that keeps pods away from a claim, or that has created a volume and not yet ended."""
MOVER: Final = "system:decube:volume-mover"
"""The user who may change the `volumeName` of a claim that is `MOVING`."""
FILLS_DISK: Final = "fills the disk"
FILLS_DISK_REASON: Final = "VolumeFillsDisk"
"""Of the condition `VolumesDegraded`. Its message and that of a waiting pod have `FILLS_DISK`."""
SIZES_PATH: Final = "/stats/local-volumes"
"""The route of the kubelet API with the used bytes of each directory, by name."""
ORPHANS: Final = "volumes.decube.io/orphans"
"""A Node annotation: a `OnDiskVolumeRecord` by name for each directory without a volume."""
_UNKNOWN_SIZE: Final = "1Gi"
"""Without a record, a volume gets no limit, so the size only informs."""


class VolumeDirectoryState(StrEnum):
    """The state of a local PersistentVolume's directory, as the node's agent reports it."""

    PENDING = "Pending"
    """The first pod gets an empty directory. In no other state is one created."""
    PRESENT = "Present"
    MISSING = "Missing"
    DELETED = "Deleted"
    UNDELETING = "Undeleting"
    """Set by the server until the agent has looked for the directory in its trash."""
    KEPT = "Kept"
    """The deletion request is outdated, so the directory becomes an orphan."""


WITHOUT_DIRECTORY: Final = (VolumeDirectoryState.PENDING, VolumeDirectoryState.MISSING)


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
    kind: VolumeKind = VolumeKind.DIRECTORY


class TrashEntry(msgspec.Struct, frozen=True, rename="camel"):
    """What a node stores about a deleted volume.

    `deleted_at` only informs. The other times are on the trash's own clock of running time.
    """

    name: str
    deleted_at: datetime
    added_s: float
    expires_s: float
    record: OnDiskVolumeRecord = OnDiskVolumeRecord()
    deletion: ClaimDeletion = ClaimDeletion()
    size_bytes: int | None = None

    @property
    def namespace(self) -> str:
        """The namespace of its claim, "" if it had none."""
        return self.record.claim.rpartition("/")[0]


class TrashListing(msgspec.Struct, frozen=True, rename="camel"):
    """An agent's deleted volumes, and the time on its trash's clock."""

    entries: list[TrashEntry]
    now_s: float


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
        kind=kind_of(volume),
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
    if is_terminating(volume) or claim_deletion_of(volume) is not None:
        return True
    return bool(claim_uid and annotations_of(volume).get(DELETED_CLAIM) == claim_uid)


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
    node: str,
    name: str,
    state: VolumeDirectoryState,
    generation: int = 0,
    kind: VolumeKind = VolumeKind.DIRECTORY,
) -> ObjectMeta:
    """Return the `ObjectMeta` of a new local PersistentVolume."""
    return {
        "name": name,
        "labels": {NODE_LABEL: node},
        "annotations": {
            PROVISIONED_BY: LOCAL_PROVISIONER,
            STATE: str(state),
            GENERATION: str(generation),
            **({} if kind == VolumeKind.DIRECTORY else {KIND: str(kind)}),
        },
        "finalizers": [FINALIZER],
    }


def to_persistent_volume(
    name: str, node: str, record: OnDiskVolumeRecord, policy: str, state: VolumeDirectoryState
) -> PersistentVolume:
    """Build a PersistentVolume for a directory that has none."""
    return {
        "metadata": new_local_volume_metadata(node, name, state, record.generation, record.kind),
        "spec": {
            "capacity": {"storage": record.capacity or _UNKNOWN_SIZE},
            "accessModes": list(record.access_modes) or ["ReadWriteOnce"],
            "storageClassName": record.storage_class or "local",
            "persistentVolumeReclaimPolicy": policy,
            **local_volume_path_and_affinity(node, name),
        },
    }


def orphaned_volume_directories(node: Node) -> dict[str, OnDiskVolumeRecord]:
    """Return the directories without a PersistentVolume that a node's agent has reported."""
    try:
        return msgspec.json.decode(
            annotations_of(node).get(ORPHANS, "{}"), type=dict[str, OnDiskVolumeRecord]
        )
    except msgspec.DecodeError:
        return {}


def kind_of_successor(volume: PersistentVolume) -> VolumeKind:
    """Return the kind of a new volume for the files of this one.

    A volume that its node could only make a directory may have outgrown its limit.
    """
    is_unused = volume_directory_state(volume) == VolumeDirectoryState.PENDING
    return kind_of(volume) if is_unused else kind_on_node(volume)
