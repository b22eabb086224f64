"""A snapshot as one stream: a plain tar archive that can be stored again.

    <id>/manifest.json      first, because it describes the rest
    <id>/chunk-0 ...        in order, as they are stored

Unpacked into a directory `snapshots`, it is a location. `unpack` accepts only members in this
order, with the sizes and hashes of the manifest. The manifest is written after all chunks.
"""

from __future__ import annotations

import hashlib
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from decube.archives.manifest import MANIFEST_BYTES_MAX, MANIFEST_NAME
from decube.kit.errors import AlreadyExists, Conflict, Damaged, Invalid, Unavailable
from decube.snapshots.manifest import SNAPSHOT_FORMAT, Manifest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from decube.archives.manifest import ChunkEntry
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.reader import SnapshotReader

_BLOCK: Final = 512
_END: Final = bytes(2 * _BLOCK)


def archive_size(manifest: Manifest) -> int:
    """Return the length of a snapshot's archive."""
    sizes = [
        len(SNAPSHOT_FORMAT.encode(manifest)),
        *(chunk.stored_bytes for chunk in manifest.chunks),
    ]
    return sum(_BLOCK + size + _tar_padding(size) for size in sizes) + len(_END)


async def pack(manifest: Manifest, reader: SnapshotReader) -> AsyncGenerator[bytes]:
    """Yield the tar archive of a snapshot. Raises `Damaged` at a chunk with a wrong hash."""
    content = SNAPSHOT_FORMAT.encode(manifest)
    yield _tar_header(f"{manifest.id}/{MANIFEST_NAME}", len(content))
    yield content + bytes(_tar_padding(len(content)))
    for entry in manifest.chunks:
        yield _tar_header(f"{manifest.id}/{entry.name}", entry.stored_bytes)
        async with aclosing(reader.read_verified_chunk(entry)) as stored:
            async for piece in stored:
                yield piece
        yield bytes(_tar_padding(entry.stored_bytes))
    yield _END


async def unpack(
    snapshot_id: str, archive: AsyncIterator[bytes], index: SnapshotIndex, incoming: set[str]
) -> Manifest:
    """Store the snapshot of an archive, which must have that id.

    `incoming` contains the ids that are being stored. Raises `Invalid` for anything but the archive
    of that snapshot, `Damaged`, `AlreadyExists`, and `Conflict` if the id is in `incoming`. After
    an error, the stored chunks are removed.
    """
    source = _TarReader(archive)
    manifest = await _read_manifest(source)
    if manifest.id != snapshot_id:
        raise Invalid(f"this is the archive of {manifest.id}, not of {snapshot_id}", field="id")
    if manifest.id in incoming:
        raise Conflict(
            f"snapshot {manifest.id} is already being uploaded: try again when that has ended",
            id=manifest.id,
        )
    incoming.add(manifest.id)
    try:
        if await index.has_manifest(manifest.id):
            raise AlreadyExists(f"snapshot {manifest.id} already exists", id=manifest.id)
        return await _store_snapshot(source, manifest, index)
    finally:
        incoming.discard(manifest.id)


async def _store_snapshot(source: _TarReader, manifest: Manifest, index: SnapshotIndex) -> Manifest:
    try:
        for entry in manifest.chunks:
            await _store_chunk(source, manifest.id, entry, index)
        await index.commit(manifest)
    except BaseException:
        # Another server may have stored the same snapshot, for a client that tried again there.
        if not await index.has_manifest(manifest.id):
            await index.discard(manifest.id)
        raise
    try:
        # A failed upload of the same archive to another server removes its chunks.
        await index.check_chunks(manifest)
    except Unavailable:
        await index.discard(manifest.id)
        raise
    return manifest


async def _read_manifest(source: _TarReader) -> Manifest:
    name, size = await source.header()
    snapshot_id, _, file = name.partition("/")
    if file != MANIFEST_NAME or size > MANIFEST_BYTES_MAX:
        raise Invalid("this is not a snapshot archive: it does not begin with a manifest")
    content = b"".join([piece async for piece in source.content(size)])
    return SNAPSHOT_FORMAT.decode(SNAPSHOT_FORMAT.check_id(snapshot_id), content)


async def _store_chunk(
    source: _TarReader, snapshot_id: str, entry: ChunkEntry, index: SnapshotIndex
) -> None:
    expected = (f"{snapshot_id}/{entry.name}", entry.stored_bytes)
    if await source.header() != expected:
        raise Damaged(f"the archive of snapshot {snapshot_id} is damaged: {entry.name} is missing")
    digest = hashlib.sha256()

    async def verified_content() -> AsyncIterator[bytes]:
        async for piece in source.content(entry.stored_bytes):
            digest.update(piece)
            yield piece
        # An error here stops the write, so a damaged chunk is never stored.
        if digest.hexdigest() != entry.sha256:
            raise Damaged(
                f"the archive of snapshot {snapshot_id} is damaged: the SHA-256 of {entry.name} "
                "differs from the manifest's"
            )

    await index.location.write(f"{index.folder(snapshot_id)}/{entry.name}", verified_content())


class _TarReader:
    """Reads the members of an archive while it arrives."""

    def __init__(self, archive: AsyncIterator[bytes]) -> None:
        self._archive = archive
        self._buffer = b""

    async def header(self) -> tuple[str, int]:
        """Read a member's name and size."""
        import tarfile  # noqa: PLC0415 - most servers never need it

        block = b"".join([piece async for piece in self._read_bytes(_BLOCK)])
        try:
            info = tarfile.TarInfo.frombuf(block, "utf-8", "strict")
        except (tarfile.HeaderError, UnicodeDecodeError) as error:
            raise Invalid("this is not a snapshot archive") from error
        # tar allows negative sizes, and such a member would never end.
        if not info.isreg() or info.size < 0:
            raise Invalid("this is not a snapshot archive: it contains more than files")
        return info.name, info.size

    async def content(self, size: int) -> AsyncIterator[bytes]:
        """Read a member's content, and the padding of its last block."""
        async for piece in self._read_bytes(size):
            yield piece
        async for _ in self._read_bytes(_tar_padding(size)):
            pass

    async def _read_bytes(self, size: int) -> AsyncIterator[bytes]:
        while size:
            if not self._buffer:
                self._buffer = await anext(self._archive, b"")
                if not self._buffer:
                    raise Invalid("the snapshot archive ends too early")
            piece, self._buffer = self._buffer[:size], self._buffer[size:]
            size -= len(piece)
            yield piece


def _tar_header(name: str, size: int) -> bytes:
    import tarfile  # noqa: PLC0415 - most servers never need it

    info = tarfile.TarInfo(name)
    info.size = size
    info.mode = 0o600
    return info.tobuf(tarfile.GNU_FORMAT)


def _tar_padding(size: int) -> int:
    return -size % _BLOCK
