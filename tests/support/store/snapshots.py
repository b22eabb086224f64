"""Snapshots of given bytes, and a snapshot service with small chunks."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from decube.archives.chunks import ChunkFormat
from decube.archives.writer import write_chunks
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.manifest import Manifest
from decube.snapshots.service import Snapshots

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.archives.location.protocol import Location
    from decube.store.embedded import EmbeddedStore

SNAPSHOT_ID = "snap-20260131T120000000Z-1f2e3d4c"
KIB = 1 << 10
CHUNK_BYTES = 64 * KIB


def noise(size: int, seed: int = 1) -> bytes:
    """Return bytes that do not compress."""
    return hashlib.shake_128(b"%d" % seed).digest(size)


async def stream(content: bytes, block: int = 10_000) -> AsyncIterator[bytes]:
    """Yield bytes in blocks."""
    for start in range(0, len(content), block):
        yield content[start : start + block]


async def gathered(pieces: AsyncIterator[bytes]) -> bytes:
    """Read a stream to its end."""
    return b"".join([piece async for piece in pieces])


def service_with_small_chunks(store: EmbeddedStore, location: Location) -> Snapshots:
    """Make the service of a store with chunks of `CHUNK_BYTES`."""
    return Snapshots(
        SnapshotDependencies(source=store, index=SnapshotIndex(location), restore=store.restore),
        SnapshotOptions(form=ChunkFormat(chunk_bytes=CHUNK_BYTES), tool_version="test"),
    )


async def stored(
    index: SnapshotIndex, content: bytes, form: ChunkFormat, snapshot_id: str = SNAPSHOT_ID
) -> Manifest:
    """Store bytes as a snapshot."""
    folder = index.folder(snapshot_id)
    written = await write_chunks(
        index.location, folder, stream(content), form, lambda _bytes, _chunks: None
    )
    manifest = Manifest(
        tool_version="test",
        id=snapshot_id,
        name="a snapshot",
        created_at="2026-01-31T12:00:00Z",
        etcd_revision="7",
        cluster_id=f"{1:016x}",
        size_bytes=written.size_bytes,
        stored_bytes=sum(chunk.stored_bytes for chunk in written.chunks),
        checksum=written.checksum,
        compression=form.compression,
        encryption=form.encryption,
        chunks=written.chunks,
    )
    await index.commit(manifest)
    return manifest
