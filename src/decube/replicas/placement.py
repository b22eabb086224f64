"""Decides which PersistentVolumes are created, changed and deleted for copies. Pure.

A volume gets `COPY_NODE` before its first round, and loses it only after its last copy. So a copy
that could be promoted always has pods behind the fence.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from decube.kube.deleted_volumes import DELETION, KEEP_S, UNDELETE_FOR
from decube.kube.deleted_volumes.deletions import claim_deletion_of, new_claim_deletion
from decube.kube.local_volumes import (
    MOVING,
    VolumeDirectoryState,
    kind_of_successor,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, name_of, namespace_of, uid_of
from decube.kube.replicated_volumes import (
    COPY_ID,
    COPY_NODE,
    COPY_OF,
    copy_node_of,
    wants_copy,
)
from decube.kube.volumes import is_volume_bound_to_claim
from decube.replicas.plan import is_silent

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from decube.kube.api import Node, ObjectReference, PersistentVolume, PersistentVolumeClaim
    from decube.replicas.groups import Group, Member

POLICY: Final = "persistentVolumeReclaimPolicy"
_OF_COPY: Final = (COPY_OF, COPY_ID, UNDELETE_FOR, MOVING)
"""`MOVING` stays from a failover that was given up, and would let the node erase it at once."""


class CreateCopy(NamedTuple):
    """Creates the volume for a member's copy on a node."""

    member: Member
    node: str


class EraseCopy(NamedTuple):
    """Deletes a copy with its files, unless it has changed."""

    volume: PersistentVolume


class KeepCopy(NamedTuple):
    """Makes a copy a deleted volume of its claim, unless it has changed."""

    volume: PersistentVolume
    claim: PersistentVolumeClaim


class PatchVolume(NamedTuple):
    """Changes a volume, unless it has changed."""

    volume: PersistentVolume
    annotations: Mapping[str, str | None] = {}
    spec: Mapping[str, object] = {}


Write = CreateCopy | EraseCopy | KeepCopy | PatchVolume


def place_copies(group: Group, node: str) -> Iterator[Write]:
    """Yield the writes that give each member one copy, on this node."""
    for member in group.members:
        if member.copies and not copy_node_of(member.volume):
            # The claim has got another volume, perhaps from a backup that is older than the copy.
            yield from (KeepCopy(copy, member.claim) for copy in member.copies)
            continue
        kept = member.copy_on(node)
        if kept is not None and volume_directory_state(kept) == VolumeDirectoryState.MISSING:
            kept = None
        for copy in member.copies:
            if copy is not kept:  # Until the new copy is complete, only this one protects the data.
                has_files = volume_directory_state(copy) == VolumeDirectoryState.PRESENT
                yield KeepCopy(copy, member.claim) if has_files else EraseCopy(copy)
        if copy_node_of(member.volume) != node:
            yield PatchVolume(member.volume, {COPY_NODE: node})
        if kept is None:
            yield CreateCopy(member, node)
        elif kept["spec"]["capacity"] != (capacity := member.volume["spec"]["capacity"]):
            yield PatchVolume(kept, spec={"capacity": capacity})


def remove_unwanted(
    claims: Iterable[PersistentVolumeClaim],
    volumes: Mapping[str, PersistentVolume],
    copies: Mapping[str, Sequence[PersistentVolume]],
    nodes: Mapping[str, Node],
) -> Iterator[Write]:
    """Yield the writes for claims that want no copy any more, or are gone with their volumes.

    A copy stays while it may be all that is left.
    """
    without_claim = set(copies)
    for claim in claims:
        without_claim.discard(uid_of(claim))
        volume = volumes.get(claim["spec"].get("volumeName", ""))
        if volume is None or MOVING in annotations_of(claim):
            continue
        if _is_gone(volume, nodes):
            yield from _outlast_deletion(copies.get(uid_of(claim), ()), claim)
        if wants_copy(claim):
            continue
        if uid_of(claim) not in copies:
            if copy_node_of(volume) and is_volume_bound_to_claim(volume, claim):
                yield PatchVolume(volume, {COPY_NODE: None})
        elif _is_sound(volume, nodes):
            yield from map(EraseCopy, copies[uid_of(claim)])
    left = {uid: list["PersistentVolume"]() for uid in without_claim}
    for volume in volumes.values():
        left.get((volume["spec"].get("claimRef") or {}).get("uid", ""), []).append(volume)
    for uid, released in left.items():
        yield from _end_copies(copies[uid], released, nodes)


def new_copy(member: Member, node: str, uid: str) -> Mapping[str, object]:
    """Return the PersistentVolume for a copy. `uid` is random."""
    name, state = f"pvc-{uid}", VolumeDirectoryState.PENDING
    metadata = new_local_volume_metadata(node, name, state, kind=kind_of_successor(member.volume))
    metadata["annotations"] |= copy_annotations(member.claim, uid)
    spec = {**member.volume["spec"], **local_volume_path_and_affinity(node, name)}
    spec |= {"claimRef": reservation(member.claim), "hostPath": None, POLICY: "Delete"}
    return {"metadata": metadata, "spec": spec}


def copy_annotations(claim: PersistentVolumeClaim, copy_id: str) -> dict[str, str]:
    """Return what makes a volume the copy of a claim. A deleted copy is not kept."""
    return {COPY_OF: uid_of(claim), COPY_ID: copy_id, UNDELETE_FOR: "0s"}


def deletion_annotation(claim: PersistentVolumeClaim, namespace_uid: str) -> dict[str, str]:
    """Return what makes a claim's former volume one of its deleted volumes."""
    deletion = replace(new_claim_deletion(claim, namespace_uid, ()), keep_s=KEEP_S)
    return {DELETION: msgspec.json.encode(deletion).decode()}


def keeping(write: KeepCopy, namespace_uid: str) -> PatchVolume:
    """Return the change that keeps a copy."""
    reference = {"name": name_of(write.claim), "uid": uid_of(write.claim)}
    annotations = {**dict.fromkeys(_OF_COPY), **deletion_annotation(write.claim, namespace_uid)}
    return PatchVolume(write.volume, annotations, {"claimRef": reference})


def reservation(claim: PersistentVolumeClaim) -> ObjectReference:
    """Return the `claimRef` of a copy. No claim can have that name, so none is bound to it."""
    name = f"{name_of(claim)}:copy"
    return {"kind": "PersistentVolumeClaim", "namespace": namespace_of(claim), "name": name}


def _end_copies(
    copies: Iterable[PersistentVolume],
    released: Sequence[PersistentVolume],
    nodes: Mapping[str, Node],
) -> Iterator[Write]:
    """Erase the copies of a deleted claim after its volumes, or keep them in place of lost ones."""
    if not released:
        yield from map(EraseCopy, copies)
    elif all(claim_deletion_of(volume) and not _is_sound(volume, nodes) for volume in released):
        reference, deletion = released[0]["spec"]["claimRef"], annotations_of(released[0])[DELETION]
        annotations = {**dict.fromkeys(_OF_COPY), DELETION: deletion}
        spec = {"claimRef": {"name": reference["name"], "uid": reference["uid"]}}
        yield from (PatchVolume(copy, annotations, spec) for copy in copies)


def _outlast_deletion(
    copies: Iterable[PersistentVolume], claim: PersistentVolumeClaim
) -> Iterator[PatchVolume]:
    """Let the nodes keep these copies after the claim's deletion, as long as its own volume."""
    keep_for = annotations_of(claim).get(UNDELETE_FOR)
    for copy in copies:
        if annotations_of(copy).get(UNDELETE_FOR) != keep_for or MOVING in annotations_of(copy):
            yield PatchVolume(copy, {UNDELETE_FOR: keep_for, MOVING: None})


def _is_gone(volume: PersistentVolume, nodes: Mapping[str, Node]) -> bool:
    is_missing = volume_directory_state(volume) == VolumeDirectoryState.MISSING
    return is_missing or node_name_of_local_volume(volume) not in nodes


def _is_sound(volume: PersistentVolume, nodes: Mapping[str, Node]) -> bool:
    has_files = volume_directory_state(volume) != VolumeDirectoryState.MISSING
    return has_files and not is_silent(nodes.get(node_name_of_local_volume(volume)))
