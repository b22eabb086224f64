"""Creates one snapshot: writes a dump of the store as chunks, and then the manifest."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.archives.writing import write_chunks
from decube.parts.snapshots.manifest import Manifest
from decube.parts.snapshots.writing_files import write_files
from decube.store.dump_files import DumpForFiles

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.archives.chunks import ChunkForm
    from decube.archives.writing import Written
    from decube.keyring.snapshots import SnapshotKeys
    from decube.parts.snapshots.activity import Activity
    from decube.parts.snapshots.dependencies import DumpSource
    from decube.parts.snapshots.index import SnapshotIndex
    from decube.store.protocol import StoreDump


@dataclass(frozen=True, slots=True)
class Creation:
    """The store, the location and the form of the snapshots to create."""

    source: DumpSource
    index: SnapshotIndex
    form: ChunkForm
    tool_version: str
    keys: SnapshotKeys | None = None

    async def run(self, activity: Activity) -> Manifest:
        """Create a snapshot. After an error or a cancel, its chunks are removed if possible."""
        status = await self.source.status()
        activity.bytes_total = status.db_size_in_use_bytes
        activity.chunks_total = -(-activity.bytes_total // self.form.plain_bytes_max)
        folder = self.index.folder(activity.id)
        try:
            async with self.source.dump() as dump:
                keyring = await self.keys.ids_at(dump.revision) if self.keys else None
                written = await self._write(dump, folder, activity.advance)
                revision = dump.revision
            manifest = Manifest(
                tool_version=self.tool_version,
                id=activity.id,
                name=activity.name,
                kind=activity.kind,
                created_at=activity.created_at,
                etcd_revision=str(revision),
                cluster_id=f"{status.cluster_id:016x}",
                term=status.term,
                size_bytes=written.size_bytes,
                stored_bytes=sum(chunk.stored_bytes for chunk in written.chunks),
                checksum=written.checksum,
                compression=self.form.compression,
                encryption=self.form.encryption,
                metadata=activity.metadata,
                keyring=keyring,
                chunks=written.chunks,
            )
            await self.index.commit(manifest)
        except BaseException:
            await self.index.discard_failed(activity.id)
            raise
        return manifest

    async def _write(
        self, dump: StoreDump, folder: str, on_progress: Callable[[int, int], None]
    ) -> Written:
        location, form = self.index.location, self.form
        files = location.files if form.is_plain else None
        if files is not None and isinstance(dump, DumpForFiles):
            return await write_files(files, folder, dump, form.plain_bytes_max, on_progress)
        return await write_chunks(location, folder, aiter(dump), form, on_progress)
