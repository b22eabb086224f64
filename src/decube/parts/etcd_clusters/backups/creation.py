"""Stores one database as a backup: the chunks while it arrives, then the manifest."""

from __future__ import annotations

from contextlib import aclosing
from typing import TYPE_CHECKING, NamedTuple

from decube.archives.chunks import ChunkForm
from decube.archives.writing import write_chunks
from decube.kit.version import product_version
from decube.model.timestamps import rfc3339_micro
from decube.parts.etcd_clusters.backups.database import SnapshotVerifier
from decube.parts.etcd_clusters.backups.manifest import BackupManifest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from datetime import datetime

    from decube.archives.chunk_entry import Compression
    from decube.archives.encryption import Recipients
    from decube.archives.index import ManifestIndex


class BackupDraft(NamedTuple):
    """The manifest fields of a backup that are known before its snapshot is streamed."""

    id: str
    created_at: datetime
    revision: int
    cluster_id: str
    etcd_version: str


async def create_backup(
    index: ManifestIndex[BackupManifest],
    draft: BackupDraft,
    database: AsyncIterator[bytes],
    compression: Compression,
    recipients: Recipients | None,
) -> BackupManifest:
    """Store a snapshot stream as chunks, then commit the manifest. See `BackupService.create`."""
    form = ChunkForm(compression, recipients)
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
            chunks=written.chunks,
        )
        await index.commit(manifest)
    except BaseException:
        await index.discard_failed(draft.id)
        raise
    return manifest
