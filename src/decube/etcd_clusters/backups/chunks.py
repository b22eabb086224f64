"""Writes and reads a backup's database as compressed, encrypted chunks.

It is imported lazily, because an idle manager does not need zstd.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, NamedTuple

from decube.archives.chunks import ChunkFormat
from decube.archives.reader import ChunkReader
from decube.archives.writer import write_chunks
from decube.etcd_clusters.backups.database import SnapshotVerifier
from decube.etcd_clusters.backups.manifest import Backup, BackupManifest
from decube.kit.errors import Damaged, Denied, NotFound
from decube.kit.version import product_version
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable
    from datetime import datetime

    from decube.archives.encryption import DecryptionKeys, Recipients
    from decube.archives.index import ManifestIndex
    from decube.archives.manifest import Compression


class BackupDraft(NamedTuple):
    """The manifest fields of a backup that are known before its snapshot is streamed."""

    id: str
    created_at: datetime
    revision: int
    cluster_id: str
    etcd_version: str
    manual: bool = False
    encryption_secret_id: str = ""


async def create_backup(
    index: ManifestIndex[BackupManifest],
    draft: BackupDraft,
    database: AsyncIterator[bytes],
    compression: Compression,
    recipients: Recipients | None,
) -> BackupManifest:
    """Store an etcd snapshot as a backup: first its chunks, then its manifest."""
    form = ChunkFormat(compression, recipients)
    snapshot = SnapshotVerifier(database)
    try:
        async with aclosing(snapshot.checked()) as content:
            written = await write_chunks(
                index.location, index.folder(draft.id), content, form, lambda *_: None
            )
        manifest = BackupManifest(
            tool_version=product_version(),
            id=draft.id,
            created_at=rfc3339_micro(draft.created_at),
            revision=draft.revision,
            cluster_id=draft.cluster_id,
            etcd_version=draft.etcd_version,
            size_bytes=written.size_bytes,
            stored_bytes=sum(chunk.stored_bytes for chunk in written.chunks),
            checksum=written.checksum,
            database_checksum=snapshot.checksum,
            compression=form.compression,
            encryption=form.encryption,
            encryption_secret_id=draft.encryption_secret_id,
            manual=draft.manual,
            chunks=written.chunks,
        )
        await index.commit(manifest)
    except BaseException:
        await index.discard_failed(draft.id)
        raise
    return manifest


async def read_database(
    index: ManifestIndex[BackupManifest],
    backup: Backup,
    load_keys: Callable[[str], DecryptionKeys | None],
) -> AsyncGenerator[bytes]:
    """Stream a backup's etcd database and its SHA-256. They are verified only at the end.

    Raises `Damaged`, `Denied` without the right key, and `NotFound` if the backup was deleted.
    """
    manifest = await index.get(backup.id)
    if manifest.database_checksum != backup.checksum:
        raise Damaged(f"backup {backup.id} has changed: its checksum was {backup.checksum}")
    keys = None
    if manifest.encryption != "none":
        keys = await asyncio.to_thread(load_keys, manifest.encryption_secret_id)
        if keys is None:
            raise Denied(
                f"backup {backup.id} is encrypted, and there is no key to decrypt it",
                hint="set snapshot.identityFile to the file with the private key, or caKey",
            )
    reader = ChunkReader(index, manifest, keys=keys)
    try:
        async with aclosing(reader.content()) as pieces:
            async for piece in pieces:
                yield piece
    except Damaged as error:
        if await index.has_manifest(backup.id):
            raise
        raise NotFound(f"backup {backup.id} was deleted") from error
