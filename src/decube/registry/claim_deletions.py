"""Records the deletion of a claim on its local volume. Only that lets the agent delete the files.

The request that deletes the claim records it, because a claim without its finalizer is gone before
a controller sees it. The protection controller makes up for a request that was interrupted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kube.deleted_volumes import DELETION
from decube.kube.deleted_volumes.deletions import (
    claim_deletion_of,
    keep_s_of_volume,
    new_claim_deletion,
)
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUMES, RESOURCE_QUOTAS
from decube.kube.local_volumes import DELETED_CLAIM, is_local_path_volume
from decube.kube.metadata import namespace_of, uid_of, with_annotations

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim
    from decube.kube.deleted_volumes.deletions import ClaimDeletion
    from decube.registry.cache.listers import ObjectLister


def with_claim_deletion(volume: PersistentVolume, deletion: ClaimDeletion) -> PersistentVolume:
    """Return a volume with the deletion of its claim; unchanged if it is not that claim's."""
    claim_uid = (volume["spec"].get("claimRef") or {}).get("uid")
    if not is_local_path_volume(volume) or claim_uid != deletion.claim_uid:
        return volume
    if claim_deletion_of(volume) is None:
        volume = with_annotations(volume, {DELETION: msgspec.json.encode(deletion).decode()})
    if not keep_s_of_volume(volume):
        volume = with_annotations(volume, {DELETED_CLAIM: deletion.claim_uid})
    return volume


async def read_claim_deletion(
    listers: ObjectLister, claim: PersistentVolumeClaim
) -> ClaimDeletion | None:
    """Return what to record about a claim; None without a local volume. Raises `StatusError`."""
    name, namespace = claim.get("spec", {}).get("volumeName"), namespace_of(claim)
    volume = await listers.get_from_store(PERSISTENT_VOLUMES, "", name) if name else None
    if volume is None or not is_local_path_volume(volume):
        return None
    owner = await listers.get_from_store(NAMESPACES, "", namespace)
    quotas = await listers.list_objects(RESOURCE_QUOTAS, namespace)
    return new_claim_deletion(claim, uid_of(owner) if owner else "", quotas)
