"""What the controllers, the agents and the CLI record about volumes on the disks of nodes.

An agent deletes a directory only if its PersistentVolume requests that, never because it is absent.
It reports the directory in the annotation `STATE`, and the object goes after the files:

    Pending -> Present <-> Missing        on request: Deleted, or Kept

A restore can bring an old request back. So the agent counts each change of a volume's use, in the
annotation `GENERATION` and on its disk. It keeps the files if the request has a lower count.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.model.volumes import LOCAL, MADE_BY

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

NODE_LABEL: Final = "volumes.decube.io/node"
"""An agent watches the volumes that have its name in this label."""
STATE: Final = "volumes.decube.io/state"
GENERATION: Final = "volumes.decube.io/generation"
DELETED_CLAIM: Final = "volumes.decube.io/deleted-claim"
"""The uid of a volume's claim, once the deletion of that was requested."""
FINALIZER: Final = "volumes.decube.io/files"
ORPHANS: Final = "volumes.decube.io/orphans"
"""An annotation of a Node: a `VolumeRecord` for each directory without a volume, by name."""
_HOST: Final = "kubernetes.io/hostname"


class State(StrEnum):
    """The directory of a volume. Volumes of earlier releases have no state."""

    PENDING = "Pending"
    """The first pod gets an empty directory. In no other state is one created."""
    PRESENT = "Present"
    MISSING = "Missing"
    DELETED = "Deleted"
    KEPT = "Kept"
    """The request to delete it is outdated, so it becomes an orphan."""


class VolumeRecord(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """What a node knows about the last use of a directory. `claim` is NAMESPACE/NAME."""

    generation: int = 0
    policy: str = "Delete"
    claim: str = ""
    claim_uid: str = ""
    pod_uid: str = ""
    capacity: str = ""
    storage_class: str = ""
    access_modes: tuple[str, ...] = ()


def is_local(volume: Object) -> bool:
    """Return whether an agent manages the directory of a volume."""
    return bool(volume["metadata"].get("annotations", {}).get(MADE_BY) == LOCAL)


def node_of_volume(volume: Object) -> str:
    """Return the node of a local volume, "" if it has none."""
    required = volume["spec"].get("nodeAffinity", {}).get("required", {})
    for term in required.get("nodeSelectorTerms") or ():
        for expression in term.get("matchExpressions") or ():
            if expression["key"] == _HOST and expression.get("values"):
                return str(expression["values"][0])
    return ""


def state_of(volume: Object) -> str:
    """Return the `State` of a local volume, "" if no agent has reported one."""
    return str(volume["metadata"].get("annotations", {}).get(STATE, ""))


def generation_of(volume: Object) -> int:
    """Return the generation that a volume has in the API."""
    text = volume["metadata"].get("annotations", {}).get(GENERATION, "")
    return int(text) if text.isdecimal() else 0


def record_of(volume: Object) -> VolumeRecord:
    """Return the use of a volume as the API has it."""
    spec = volume["spec"]
    reference = spec.get("claimRef") or {}
    return VolumeRecord(
        generation=generation_of(volume),
        policy=spec["persistentVolumeReclaimPolicy"],
        claim=f"{reference.get('namespace')}/{reference.get('name')}" if reference else "",
        claim_uid=reference.get("uid", ""),
        capacity=str(spec["capacity"]["storage"]),
        storage_class=spec.get("storageClassName", ""),
        access_modes=tuple(spec["accessModes"]),
    )


def is_deletion_requested(volume: Object) -> bool:
    """Return whether a user has deleted an unbound volume with the policy Delete, or its claim.

    The phase Released alone is not a request: it only says that the store lacks the claim.
    """
    metadata, spec = volume["metadata"], volume["spec"]
    phase = volume.get("status", {}).get("phase")
    if spec.get("persistentVolumeReclaimPolicy") != "Delete" or phase == "Bound":
        return False
    claim_uid = (spec.get("claimRef") or {}).get("uid")
    if claim_uid and phase != "Released":
        return False  # It is about to be bound.
    deleted_claim = metadata.get("annotations", {}).get(DELETED_CLAIM)
    return bool(metadata.get("deletionTimestamp") or (claim_uid and deleted_claim == claim_uid))


def source_on(node: str, name: str) -> Object:
    """Return the part of a spec that says where a local volume is."""
    terms = [{"matchExpressions": [{"key": _HOST, "operator": "In", "values": [node]}]}]
    return {
        "local": {"path": f"/var/lib/decube/agent/storage/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
    }


def metadata_on(node: str, name: str, state: State, generation: int = 0) -> Object:
    """Return the metadata of a new local volume."""
    return {
        "name": name,
        "labels": {NODE_LABEL: node},
        "annotations": {MADE_BY: LOCAL, STATE: str(state), GENERATION: str(generation)},
        "finalizers": [FINALIZER],
    }


def orphans_of(node: Object) -> dict[str, VolumeRecord]:
    """Return the directories without a volume that the agent of a node has reported."""
    text = node["metadata"].get("annotations", {}).get(ORPHANS, "{}")
    try:
        return msgspec.json.decode(text, type=dict[str, VolumeRecord])
    except msgspec.DecodeError:
        return {}
