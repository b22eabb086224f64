"""Plays the result of a move, a switchover or a failover: a local volume is on another node.

A real move makes a new PersistentVolume, and copies files. For the pods, a new node affinity of the
old one is the same. That field is immutable, so the write bypasses the registry.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.kube import kinds
from decube.kube.errors import bad_request
from decube.kube.local_volumes import (
    NODE_LABEL,
    is_local_path_volume,
    local_volume_path_and_affinity,
    node_name_of_local_volume,
)
from decube.kube.metadata import key_of, labels_of, name_of, namespace_of
from decube.kube.pods import pvc_name_of_pod_volume
from decube.kube.replicated_volumes import copy_status, max_loss_s_of
from decube.plans.sandbox.subjects import new_subject
from decube.plans.types import Entry
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.types import VolumeMove


async def move_volume(plane: ControlPlane, move: VolumeMove) -> Entry:
    """Put a claim's volume on another node, and return the entry for that. Raises `StatusError`."""
    claim = plane.get(kinds.PERSISTENT_VOLUME_CLAIMS, move.namespace, move.claim)
    name = claim["spec"].get("volumeName", "") if claim else ""
    volume = plane.get(kinds.PERSISTENT_VOLUMES, "", name)
    if volume is None or not is_local_path_volume(volume):
        raise bad_request(f"the claim {move.namespace}/{move.claim} has no local volume")
    await _put_on_node(plane, volume, move.node)
    subject = new_subject(kinds.PERSISTENT_VOLUME_CLAIMS, move.namespace, move.claim)
    plane.unknowns.add(
        subject, "CopyAssumed", "is assumed to be copied, which takes time and space"
    )
    return Entry(
        subject=subject,
        category="volume",
        severity="info",
        reason="VolumeMoved",
        message=f"moves to {move.node}",
    )


async def switch_to_copies(plane: ControlPlane, node: str, *, lost_s: float = 0.0) -> list[Entry]:
    """Put a node's replicated volumes on the nodes of their copies, and return the entries.

    `lost_s` is 0 for a switchover, and otherwise the time since the node was lost.
    """
    entries = []
    for claim in list(plane.objects(kinds.PERSISTENT_VOLUME_CLAIMS)):
        status = copy_status(claim)
        if status is None or status.state != "Current" or not _accepts_pods(plane, status.node):
            continue
        volume = plane.get(kinds.PERSISTENT_VOLUMES, "", claim["spec"].get("volumeName", ""))
        if volume is None or node_name_of_local_volume(volume) != node:
            continue
        if lost_s > max_loss_s_of(claim):
            continue  # It waits for a person.
        await _put_on_node(plane, volume, status.node)
        entry = Entry(
            subject=new_subject(kinds.PERSISTENT_VOLUME_CLAIMS, *key_of(claim)),
            category="volume",
            severity="info",
            reason="VolumeSwitchedOver",
            message=f"switches to its copy on {status.node}",
        )
        if lost_s:
            await _remove_pods(plane, claim, node)
            message = f"{entry.message}, without the last seconds of writes"
            entry = replace(entry, severity="harm", reason="VolumeFailedOver", message=message)
        entries.append(entry)
    return entries


def _accepts_pods(plane: ControlPlane, name: str) -> bool:
    node = plane.get(kinds.NODES, "", name)
    is_up = node is not None and name not in plane.lost_nodes
    return is_up and not (node or {}).get("spec", {}).get("unschedulable")


async def _put_on_node(plane: ControlPlane, volume: PersistentVolume, node: str) -> None:
    volume["spec"].update(local_volume_path_and_affinity(node, name_of(volume)))
    volume["metadata"]["labels"] = {**labels_of(volume), NODE_LABEL: node}
    key = kinds.PERSISTENT_VOLUMES.key("", name_of(volume))
    await plane.keys.txn(
        Txn(success=(Put(key, encode_for_storage(kinds.PERSISTENT_VOLUMES, volume)),))
    )


async def _remove_pods(plane: ControlPlane, claim: PersistentVolumeClaim, node: str) -> None:
    """Delete a claim's pods by force, as a failover does once they are cut off."""
    namespace, name = key_of(claim)
    for pod in list(plane.objects(kinds.PODS)):
        claims = (pvc_name_of_pod_volume(pod, v) for v in pod["spec"].get("volumes", ()))
        if (namespace_of(pod), pod["spec"].get("nodeName")) == (namespace, node) and name in claims:
            await plane.keys.txn(Txn(success=(Delete(KeyRange(kinds.PODS.key(*key_of(pod)))),)))
