"""Finds the volumes that can be undeleted, and decides whose they are.

Most are in the trash of their node. Others still have their PersistentVolume, because its policy is
`Retain`, or because the node's agent is stopped or of an older release.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.kit.tasks import for_each_concurrently
from decube.kube.deleted_volumes.deletions import claim_deletion_of, keep_s_of_volume
from decube.kube.deleted_volumes.types import DeletedVolume
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    WITHOUT_DIRECTORY,
    VolumeDirectoryState,
    is_local_path_volume,
    node_name_of_local_volume,
    to_on_disk_volume_record,
    volume_directory_state,
)
from decube.kube.metadata import name_of, uid_of

if TYPE_CHECKING:
    from decube.apiserver.deleted_volumes.agents import NodeTrashes
    from decube.kit.clock import Clock
    from decube.kube.api import PersistentVolume
    from decube.kube.deleted_volumes.deletions import ClaimDeletion
    from decube.kube.local_volumes import OnDiskVolumeRecord, TrashEntry
    from decube.registry.cache.listers import ObjectLister


class Candidate(NamedTuple):
    """A volume that can be undeleted. `volume` is its PersistentVolume, if it still has one."""

    summary: DeletedVolume
    record: OnDiskVolumeRecord
    deletion: ClaimDeletion
    volume: PersistentVolume | None = None


class Inventory(NamedTuple):
    """Deleted volumes, the newest first, and what may be missing among them."""

    candidates: list[Candidate]
    warnings: list[str]


class DeletedVolumeFinder:
    """Joins what the store and the nodes know. Raises `StatusError`."""

    def __init__(self, trashes: NodeTrashes, listers: ObjectLister, clock: Clock) -> None:
        self._trashes, self._listers, self._clock = trashes, listers, clock

    async def find(self, namespace: str, *, sees_earlier: bool) -> Inventory:
        """Return the deleted volumes of a namespace, or of all.

        An earlier namespace of the same name may have been another team's, so its volumes are only
        for a user who `sees_earlier` ones.
        """
        volumes = [
            volume
            for volume in await self._listers.list_objects(PERSISTENT_VOLUMES)
            if is_local_path_volume(volume)
            and volume_directory_state(volume) != VolumeDirectoryState.DELETED
        ]
        in_trash, warnings = await self._ask_nodes(namespace)
        existing = set(map(name_of, volumes))
        found = [candidate for candidate in in_trash if candidate.summary.name not in existing]
        found += filter(None, map(_candidate_of_volume, volumes))
        found = [candidate for candidate in found if namespace in ("", candidate.summary.namespace)]
        uids = {name: await self._uid(name) for name in {c.summary.namespace for c in found}}
        visible = []
        for candidate in found:
            uid = uids[candidate.summary.namespace]
            is_earlier = not uid or uid != candidate.deletion.namespace_uid
            if sees_earlier or not is_earlier:
                summary = replace(candidate.summary, is_of_earlier_namespace=is_earlier)
                visible.append(candidate._replace(summary=summary))
        now = self._clock.now()
        visible.sort(key=lambda candidate: candidate.summary.deleted_at or now, reverse=True)
        return Inventory(visible, warnings)

    async def _uid(self, name: str) -> str:
        namespace = await self._listers.get_from_store(NAMESPACES, "", name) if name else None
        return uid_of(namespace) if namespace else ""

    async def _ask_nodes(self, namespace: str) -> Inventory:
        result = Inventory([], [])

        async def ask(node: str) -> None:
            try:
                listing = await self._trashes.read(node, namespace)
            except StatusError as error:
                result.warnings.append(
                    f"the deleted volumes on {node} are unknown: {error.message}"
                )
                return
            origin = self._clock.now() - timedelta(seconds=listing.now_s)
            result.candidates.extend(_candidate_of_entry(e, node, origin) for e in listing.entries)

        await for_each_concurrently(map(name_of, await self._trashes.nodes()), ask)
        return result


def _candidate_of_entry(entry: TrashEntry, node: str, origin: datetime) -> Candidate:
    """`origin` is when the trash's clock would have begun, had its agent never stopped."""
    summary = replace(
        _summary(entry.name, node, entry.record),
        used_bytes=entry.size_bytes,
        deleted_at=entry.deleted_at.replace(microsecond=0),
        expires_at=(origin + timedelta(seconds=entry.expires_s)).replace(microsecond=0),
    )
    return Candidate(summary, entry.record, entry.deletion)


def _candidate_of_volume(volume: PersistentVolume) -> Candidate | None:
    deletion, status = claim_deletion_of(volume), volume.get("status", {})
    has_files = volume_directory_state(volume) not in WITHOUT_DIRECTORY
    if deletion is None or status.get("phase") != "Released" or not has_files:
        return None
    record = to_on_disk_volume_record(volume)
    is_retained = record.policy != "Delete"
    if not is_retained and not keep_s_of_volume(volume):
        return None
    released_at = status.get("lastPhaseTransitionTime")
    summary = replace(
        _summary(name_of(volume), node_name_of_local_volume(volume), record),
        deleted_at=datetime.fromisoformat(released_at) if released_at else None,
        is_retained=is_retained,
    )
    return Candidate(summary, record, deletion, volume)


def _summary(name: str, node: str, record: OnDiskVolumeRecord) -> DeletedVolume:
    namespace, _, claim = record.claim.rpartition("/")
    return DeletedVolume(
        name=name, node=node, namespace=namespace, claim=claim, capacity=record.capacity
    )
