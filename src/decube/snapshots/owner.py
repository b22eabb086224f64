"""Sorts the automatic snapshots of a location by the cluster that may let them expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.archives.location.earlier import find_earlier_url
from decube.snapshots.retention import creation_time

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.snapshots.cluster_location import ClusterLocation
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.manifest import Manifest
    from decube.snapshots.ownership import Ownership


class SortedSnapshots(NamedTuple):
    """Automatic snapshots with one cluster id: this cluster's, and its original's or a copy's."""

    own: Sequence[Manifest] = ()
    foreign: Sequence[Manifest] = ()


class SnapshotOwner:
    """Applies `Ownership` to snapshots. Those on the disks of the servers need no writer."""

    def __init__(self, ownership: Ownership, location: ClusterLocation) -> None:
        self._ownership, self._location = ownership, location
        self.last_sorted = SortedSnapshots()

    async def claim(self, time: datetime) -> str:
        """Return the writer of a new automatic snapshot."""
        return await self._ownership.claim(time) if self._location.url else ""

    async def sort(self, index: SnapshotIndex, automatic: Sequence[Manifest]) -> SortedSnapshots:
        """Sort the automatic snapshots that have this store's id by their owner."""
        shared = [manifest for manifest in automatic if not await self._is_local(index, manifest)]
        writers = await self._ownership.own_writers(writes_of(shared)) if shared else set()
        foreign = {manifest.id: manifest for manifest in shared if manifest.writer not in writers}
        own = [manifest for manifest in automatic if manifest.id not in foreign]
        self.last_sorted = SortedSnapshots(own, list(foreign.values()))
        return self.last_sorted

    async def _is_local(self, index: SnapshotIndex, manifest: Manifest) -> bool:
        earlier = await find_earlier_url(index.location, index.manifest_key(manifest.id))
        if not earlier:
            return not self._location.url
        return earlier.startswith(("server ", f"{self._location.own.url}/{index.root}/"))


def writes_of(manifests: Sequence[Manifest]) -> list[tuple[str, datetime]]:
    """Return the writer and the time of each snapshot, for `Ownership`."""
    return [(manifest.writer, creation_time(manifest)) for manifest in manifests]
