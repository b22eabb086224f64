"""The snapshots that this server has found damaged, which do not count as backups.

The record is in memory, because snapshots are immutable and a location can be read-only. It ends
when the snapshot is deleted, or is read completely without an error.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.reader import missing_chunk_error
from decube.kit.errors import Damaged, NotFound

if TYPE_CHECKING:
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.manifest import Manifest

_RECORDS_MAX: Final = 1000
_log = structlog.get_logger("decube.snapshots")


class DamagedSnapshots:
    """The known damage of the snapshots in one location."""

    def __init__(self, index: SnapshotIndex) -> None:
        self._index = index
        self._errors: dict[str, str] = {}

    def error_of(self, snapshot_id: str) -> str:
        """Describe the damage of a snapshot; "" if none is known."""
        return self._errors.get(snapshot_id, "")

    def record(self, snapshot_id: str, error: Damaged) -> None:
        """Record damage. Above the limit, the oldest snapshot is forgotten."""
        self._errors[snapshot_id] = error.message
        if len(self._errors) > _RECORDS_MAX:
            del self._errors[min(self._errors)]

    def forget(self, snapshot_id: str) -> None:
        """Remove the record of a snapshot that is intact or deleted."""
        self._errors.pop(snapshot_id, None)

    async def check_chunk_sizes(self, manifest: Manifest) -> None:
        """Record a missing or truncated chunk. It costs one listing, and reads no chunk."""
        error = await self._find_incomplete_chunk(manifest)
        # Without its manifest, the snapshot was deleted meanwhile, or its server is down.
        if error is not None and await self._index.has_manifest(manifest.id):
            _log.warning("a snapshot is damaged", id=manifest.id, error=error.message)
            self.record(manifest.id, error)

    async def _find_incomplete_chunk(self, manifest: Manifest) -> Damaged | None:
        location, folder = self._index.location, self._index.folder(manifest.id)
        listed = {stored.key: stored for stored in await location.list_objects(folder)}
        for chunk in manifest.chunks:
            key, title = f"{folder}/{chunk.name}", f"{chunk.name} of snapshot {manifest.id}"
            try:
                # Some stores list a new object late.
                stored = listed.get(key) or await location.find(key)
            except NotFound:
                return missing_chunk_error(title)
            if (missing_bytes := chunk.stored_bytes - stored.size_bytes) > 0:
                return Damaged(f"{title} is damaged: it is {missing_bytes} bytes short")
        return None
