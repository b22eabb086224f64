"""Reads the database of a backup, with all checks."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING

from decube.archives.reader import ChunkReader
from decube.kit.errors import Damaged, Denied, NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable

    from decube.archives.encryption import DecryptionKeys
    from decube.archives.index import ManifestIndex
    from decube.parts.etcd_clusters.backups.manifest import Backup, BackupManifest


async def read_database(
    index: ManifestIndex[BackupManifest],
    backup: Backup,
    load_keys: Callable[[], DecryptionKeys | None],
) -> AsyncGenerator[bytes, None]:
    """Stream a backup's database and trailer. The bytes are verified only when the stream ends.

    Raises `Damaged`, `Denied` without the right key, and `NotFound` if the backup was deleted.
    """
    manifest = await index.get(backup.id)
    if manifest.database_checksum != backup.checksum:
        raise Damaged(f"backup {backup.id} has changed: its checksum was {backup.checksum}")
    keys = None
    if manifest.encryption != "none":
        keys = await asyncio.to_thread(load_keys)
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
        if await index.has(backup.id):
            raise
        raise NotFound(f"backup {backup.id} was deleted") from error
