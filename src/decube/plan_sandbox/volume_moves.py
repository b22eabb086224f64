"""Plays the result of `decube drain --move-volumes`: a local volume is on another node.

A real move makes a new PersistentVolume, and copies files. For the pods, a new node affinity of the
old one is the same. That field is immutable, so the write bypasses the registry.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube import kinds
from decube.kube.errors import bad_request
from decube.kube.local_volumes import (
    NODE_LABEL,
    is_local_path_volume,
    local_volume_path_and_affinity,
)
from decube.kube.metadata import labels_of
from decube.plan_sandbox.subjects import new_subject
from decube.plans.types import Entry
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from decube.plan_sandbox.control_plane import ControlPlane
    from decube.plans.types import VolumeMove


async def move_volume(plane: ControlPlane, move: VolumeMove) -> Entry:
    """Put a claim's volume on another node, and return the entry for that. Raises `StatusError`."""
    claim = plane.get(kinds.PERSISTENT_VOLUME_CLAIMS, move.namespace, move.claim)
    name = claim["spec"].get("volumeName", "") if claim else ""
    volume = plane.get(kinds.PERSISTENT_VOLUMES, "", name)
    if volume is None or not is_local_path_volume(volume):
        raise bad_request(f"the claim {move.namespace}/{move.claim} has no local volume")
    volume["spec"].update(local_volume_path_and_affinity(move.node, name))
    volume["metadata"]["labels"] = {**labels_of(volume), NODE_LABEL: move.node}
    key = kinds.PERSISTENT_VOLUMES.key("", name)
    await plane.keys.txn(
        Txn(success=(Put(key, encode_for_storage(kinds.PERSISTENT_VOLUMES, volume)),))
    )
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
