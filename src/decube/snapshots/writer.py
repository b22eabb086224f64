"""Creates one snapshot: writes a dump of the store as chunks, and then the manifest."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.archives.location.distributed import local_files_of
from decube.archives.manifest import ChunkEntry, chunk_name
from decube.archives.secret_keys import recipients_of
from decube.archives.writer import CHUNKS_IN_FLIGHT, WriteResult, write_chunks
from decube.keyring import row as rows
from decube.kit.disk_reserve import read_disk, require_space
from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait, first_error, run_in_network_thread
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.manifest import Manifest
from decube.snapshots.retention import SMALL_SHARE
from decube.store.dumps import FileWritableDump

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.archives.chunks import ChunkFormat
    from decube.archives.location.protocol import LocalFiles
    from decube.keyring.snapshots import SnapshotKeys
    from decube.snapshots.activity import Activity
    from decube.snapshots.dependencies import DumpSource, SnapshotOptions
    from decube.snapshots.owner import SnapshotOwner
    from decube.store.protocol import StoreDump

_SPACE_POLL_S: Final = 0.1
_SPACE_REMEDY: Final = "free some space, delete snapshots, or choose another location"


@dataclass(frozen=True, slots=True)
class SnapshotWriter:
    """Writes snapshots of a store to a location, compressed and encrypted as `options` say."""

    source: DumpSource
    index: SnapshotIndex
    options: SnapshotOptions
    keys: SnapshotKeys | None = None
    owner: SnapshotOwner | None = None

    async def run(self, activity: Activity) -> Manifest:
        """Create a snapshot. After an error or a cancel, its chunks are removed if possible."""
        if self.keys:
            await self.keys.wait_for_rotation()
        writer = ""
        if self.owner and activity.kind == "automatic":
            writer = await self.owner.claim(datetime.fromisoformat(activity.created_at))
        status = await self.source.status()
        activity.bytes_total = status.db_size_in_use_bytes
        index = SnapshotIndex(self.index.location)  # The server's location can change meanwhile.
        try:
            async with self.source.dump() as dump:
                keyring = (
                    await self.keys.keyring_ids_at_revision(dump.revision) if self.keys else None
                )
                form, secret_id = await asyncio.to_thread(self._choose_form, index, keyring)
                activity.chunks_total = -(-activity.bytes_total // form.plain_bytes_max)
                written = await _keep_reserve(
                    index, partial(_write_dump, index, dump, form, activity)
                )
                revision = dump.revision
            manifest = Manifest(
                tool_version=self.options.tool_version,
                id=activity.id,
                name=activity.name,
                kind=activity.kind,
                writer=writer,
                created_at=activity.created_at,
                etcd_revision=str(revision),
                cluster_id=f"{status.cluster_id:016x}",
                term=status.term,
                size_bytes=written.size_bytes,
                stored_bytes=sum(chunk.stored_bytes for chunk in written.chunks),
                checksum=written.checksum,
                compression=form.compression,
                encryption=form.encryption,
                encryption_secret_id=secret_id,
                metadata=activity.metadata,
                keyring=keyring,
                chunks=written.chunks,
            )
            await index.commit(manifest)
        except BaseException:
            await index.discard_failed(activity.id)
            raise
        return manifest

    def _choose_form(
        self, index: SnapshotIndex, keyring: rows.KeyringIds | None
    ) -> tuple[ChunkFormat, str]:
        """Return the format of the chunks, and the id of the cluster secret if it encrypts them."""
        form, url = self.options.form, index.location.url
        has_keyring = self.keys is not None and self.keys.has_keyring
        is_encrypted = self.options.encryption.uses_cluster_secret(url, has_keyring=has_keyring)
        if self.keys is None or not is_encrypted:
            return form, ""
        if not (secrets := self.keys.encrypting_secrets(keyring)):
            raise Unavailable("this server has no cluster secret to encrypt the snapshot with")
        return replace(form, recipients=recipients_of(secrets)), rows.secret_id(secrets[0])


async def _keep_reserve(
    index: SnapshotIndex, write: Callable[[], Awaitable[WriteResult]]
) -> WriteResult:
    """Stop a large snapshot at the reserve of its disk; a small one is worth more than its space.

    The size after compression is not known before. Raises `NoSpace`.
    """
    if (files := local_files_of(index.location)) is None:
        return await write()
    directory, free_bytes_max = files.path(index.root), 0

    def check() -> None:
        nonlocal free_bytes_max
        with suppress(OSError):  # The write has a better message.
            free_bytes = read_disk(directory).free.size_bytes
            free_bytes_max = max(free_bytes_max, free_bytes)
            if free_bytes < free_bytes_max * (1 - SMALL_SHARE):
                require_space(directory, "the snapshot", 0, remedy=_SPACE_REMEDY)

    await run_in_network_thread(check)
    writing = asyncio.ensure_future(write())
    try:
        while not (await asyncio.wait([writing], timeout=_SPACE_POLL_S))[0]:
            await run_in_network_thread(check)
        written = writing.result()
        await run_in_network_thread(check)
        return written
    finally:
        await cancel_and_wait(writing)


async def _write_dump(
    index: SnapshotIndex, dump: StoreDump, form: ChunkFormat, activity: Activity
) -> WriteResult:
    location, folder = index.location, index.folder(activity.id)
    files = location.files if form.is_plain else None
    if files is not None and isinstance(dump, FileWritableDump):
        return await write_files(files, folder, dump, form.plain_bytes_max, activity.advance)
    return await write_chunks(location, folder, aiter(dump), form, activity.advance)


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
