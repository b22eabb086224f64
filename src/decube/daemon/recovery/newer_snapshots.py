"""Reads snapshots that are newer than restored data, to find revocations and finished runs."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, NamedTuple

from decube.daemon.recovery.planning import RowCollector
from decube.kit.errors import DecubeError, Denied
from decube.model.recovery import TIMELINE_KEY, read_timeline
from decube.snapshots.offline import open_snapshot
from decube.store.embedded.dump import scan_dump

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.archives.secret_keys import ArchiveKeys
    from decube.kit.crypto.encryption import Encryption
    from decube.model.recovery import Rows, Timeline
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.manifest import Manifest
    from decube.store.embedded.users import EtcdUsers


class NewerSnapshots(NamedTuple):
    """Finds newer snapshots of a store in a location. `warn` receives their read errors."""

    snapshots: SnapshotIndex
    cluster_id: str
    keys: ArchiveKeys
    encryption: Encryption | None
    warn: Callable[[str], object]
    timeline: Timeline | None = None
    """That of a restored etcd, whose cluster id an abandoned or emptied store can have too."""

    async def read(
        self, restored: Rows, revision: int, restored_id: str = ""
    ) -> tuple[RowCollector, int] | None:
        """Return the data and revision of the newest readable snapshot after a revision.

        Raises what the location raises for a listing, and `Denied` if this user may not read a
        snapshot that is newer than the one with `restored_id`.
        """
        page = await self.snapshots.page(limit=sys.maxsize)
        for snapshot_id, reason in page.unreadable.items():
            if restored_id and snapshot_id > restored_id and isinstance(reason, Denied):
                raise reason
        is_related: dict[str, bool | None] = {self.cluster_id: True}
        for manifest in page.manifests:
            if self._predates_timeline(manifest, revision):
                continue
            if is_related.get(manifest.cluster_id) is None:
                is_related[manifest.cluster_id] = await self._is_descendant(manifest, revision)
            if not is_related[manifest.cluster_id]:
                continue
            if int(manifest.etcd_revision) <= revision:
                break
            collector = RowCollector(restored, self.encryption)
            try:
                opened = open_snapshot(self.snapshots, manifest, self.keys, _no_progress)
                async with opened as snapshot:
                    await collector.read_dump(snapshot.dump)
            except DecubeError as error:
                self.warn(f"cannot read the revocations in {manifest.id}: {error.message}")
                continue
            if not self.timeline or collector.timeline.created_at == self.timeline.created_at:
                return collector, int(manifest.etcd_revision)
        return None

    async def read_etcd_users(self, restored_id: str, revision: int) -> EtcdUsers | None:
        """Return etcd's users in the newest readable snapshot after the restored one, if any.

        Their changes have no revision, so `read` can miss that snapshot.
        """
        for manifest in (await self.snapshots.page(limit=sys.maxsize)).manifests:
            is_newer = manifest.id > restored_id and int(manifest.etcd_revision) >= revision
            if manifest.cluster_id != self.cluster_id or not is_newer:
                continue
            try:
                opened = open_snapshot(self.snapshots, manifest, self.keys, _no_progress)
                async with opened as snapshot:
                    return await scan_dump(snapshot.dump, lambda _key, _value: None, b"")
            except DecubeError as error:
                self.warn(f"cannot read the users of etcd in {manifest.id}: {error.message}")
        return None

    def _predates_timeline(self, manifest: Manifest, revision: int) -> bool:
        """Compare both time and revision: an abandoned or emptied store is newer by only one."""
        return self.timeline is not None and (
            manifest.created_at < self.timeline.rolled_back_at
            or int(manifest.etcd_revision) <= revision
        )

    async def _is_descendant(self, manifest: Manifest, revision: int) -> bool | None:
        """Return whether a snapshot is of an etcd that was restored from this one after a revision.

        One that was restored from an earlier backup lacks credentials that nobody revoked.
        None: the snapshot is unreadable, so an older one of its cluster must tell.
        """
        if int(manifest.etcd_revision) <= revision:
            return False
        ancestors: list[tuple[int, int]] = []

        def visit(key: bytes, value: bytes) -> None:
            if key == TIMELINE_KEY:
                ancestors.extend(read_timeline(value).ancestors)

        try:
            opened = open_snapshot(self.snapshots, manifest, self.keys, _no_progress)
            async with opened as snapshot:
                await scan_dump(snapshot.dump, visit, TIMELINE_KEY + b"\0")
        except DecubeError as error:
            self.warn(f"cannot tell whether {manifest.id} is of this store: {error.message}")
            return None
        return any(
            f"{cluster_id:016x}" == self.cluster_id and kept >= revision
            for cluster_id, kept in ancestors
        )


def _no_progress(_bytes_done: int, _chunks: int) -> None:
    """Ignore progress, because only a part of the snapshot is read."""
