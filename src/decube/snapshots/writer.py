"""Creates one snapshot: writes a dump of the store as chunks, and then the manifest."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.archives.manifest import ChunkEntry, chunk_name
from decube.archives.writer import CHUNKS_IN_FLIGHT, WriteResult, write_chunks
from decube.kit.tasks import first_error
from decube.snapshots.manifest import Manifest
from decube.store.dumps import FileWritableDump

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.archives.chunks import ChunkFormat
    from decube.archives.location.protocol import LocalFiles
    from decube.keyring.snapshots import SnapshotKeys
    from decube.snapshots.activity import Activity
    from decube.snapshots.dependencies import DumpSource
    from decube.snapshots.locations import SnapshotIndex
    from decube.store.protocol import StoreDump


@dataclass(frozen=True, slots=True)
class SnapshotWriter:
    """Writes snapshots of a store to a location, with one compression and encryption."""

    source: DumpSource
    index: SnapshotIndex
    form: ChunkFormat
    tool_version: str
    keys: SnapshotKeys | None = None

    async def run(self, activity: Activity) -> Manifest:
        """Create a snapshot. After an error or a cancel, its chunks are removed if possible."""
        if self.keys:
            await self.keys.wait_for_rotation()
        status = await self.source.status()
        activity.bytes_total = status.db_size_in_use_bytes
        activity.chunks_total = -(-activity.bytes_total // self.form.plain_bytes_max)
        folder = self.index.folder(activity.id)
        try:
            async with self.source.dump() as dump:
                keyring = (
                    await self.keys.keyring_ids_at_revision(dump.revision) if self.keys else None
                )
                written = await self._write_snapshot(dump, folder, activity.advance)
                revision = dump.revision
            manifest = Manifest(
                tool_version=self.tool_version,
                id=activity.id,
                name=activity.name,
                kind=activity.kind,
                anonymous=activity.anonymous,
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

    async def _write_snapshot(
        self, dump: StoreDump, folder: str, on_progress: Callable[[int, int], None]
    ) -> WriteResult:
        location, form = self.index.location, self.form
        files = location.files if form.is_plain else None
        if files is not None and isinstance(dump, FileWritableDump):
            return await write_files(files, folder, dump, form.plain_bytes_max, on_progress)
        return await write_chunks(location, folder, aiter(dump), form, on_progress)


async def write_files(
    files: LocalFiles,
    folder: str,
    dump: FileWritableDump,
    chunk_bytes: int,
    on_progress: Callable[[int, int], None],
) -> WriteResult:
    """Write a dump's chunks as plain local files below `folder`; see `write_chunks`.

    The engine creates, hashes and writes them in its own threads, so no data passes through Python.
    The next chunk is filled while the previous one is synced.
    """
    writer = _ChunkFileWriter(files, dump, chunk_bytes, on_progress)
    try:
        async with asyncio.TaskGroup() as tasks:
            await writer.run(folder, tasks)
    except BaseExceptionGroup as group:
        raise first_error(group) from group
    return WriteResult(writer.size_bytes, await dump.sha256(), tuple(writer.chunks))


class _ChunkFileWriter:
    def __init__(
        self,
        files: LocalFiles,
        dump: FileWritableDump,
        chunk_bytes: int,
        on_progress: Callable[[int, int], None],
    ) -> None:
        self._files = files
        self._dump = dump
        self._chunk_bytes = chunk_bytes
        self._on_progress = on_progress
        self._slots = asyncio.Semaphore(CHUNKS_IN_FLIGHT)
        self.chunks: list[ChunkEntry] = []
        self.size_bytes = 0
        self._durable = 0
        self._ended = False

    async def run(self, folder: str, tasks: asyncio.TaskGroup) -> None:
        while not self._ended:
            await self._slots.acquire()
            name, filled = chunk_name(len(self.chunks)), asyncio.Event()
            tasks.create_task(self._write_chunk_file(folder, name, filled), name="chunk")
            await filled.wait()

    async def _write_chunk_file(self, folder: str, name: str, filled: asyncio.Event) -> None:
        async def fill(path: Path) -> None:
            part = await self._dump.write_file(path, self._chunk_bytes)
            size = part.size_bytes
            self.chunks.append(ChunkEntry(name, size, size, part.sha256))
            self.size_bytes += size
            self._ended = part.last
            self._on_progress(self.size_bytes, self._durable)
            filled.set()

        await self._files.fill(f"{folder}/{name}", fill)
        self._durable += 1
        self._on_progress(self.size_bytes, self._durable)
        self._slots.release()
