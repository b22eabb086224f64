"""Reads snapshots that are newer than restored data, to find revocations and finished runs."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, NamedTuple

from decube.daemon.recovery.planning import RowCollector
from decube.kit.errors import DecubeError
from decube.parts.snapshots.offline import open_snapshot

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.kit.crypto.encryption import Encryption
    from decube.model.recovery import Rows
    from decube.parts.snapshots.locations import SnapshotIndex


class NewerSnapshots(NamedTuple):
    """Finds newer snapshots of a store in a location. `warn` receives their read errors."""

    snapshots: SnapshotIndex
    cluster_id: str
    identity_file: Path | None
    encryption: Encryption | None
    warn: Callable[[str], object]

    async def read(self, restored: Rows, revision: int) -> tuple[RowCollector, int] | None:
        """Return the data and revision of the newest readable snapshot after a revision.

        Raises what the location raises for a listing.
        """
        for manifest in (await self.snapshots.page(limit=sys.maxsize)).manifests:
            if manifest.cluster_id != self.cluster_id:
                continue
            if int(manifest.etcd_revision) <= revision:
                break
            collector = RowCollector(restored, self.encryption)
            try:
                opened = open_snapshot(self.snapshots, manifest, self.identity_file, _no_progress)
                async with opened as snapshot:
                    await collector.read_dump(snapshot.dump)
            except DecubeError as error:
                self.warn(f"cannot read the revocations in {manifest.id}: {error.message}")
            else:
                return collector, int(manifest.etcd_revision)
        return None


def _no_progress(_bytes_done: int, _chunks: int) -> None:
    """Ignore progress, because only a part of the snapshot is read."""
