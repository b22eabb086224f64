"""Writes content as chunks while it is read, with bounded memory.

One task reads it ahead. One loop hashes it and encodes the current chunk. The encoded pieces
go through a short queue to the chunk's own task, which writes the object. The next chunk is filled
while the previous one becomes durable. Reading, hashing and encoding run in threads at the same
time and release the interpreter. One pass computes the hashes of the whole and of its parts.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.chunks import ChunkEncoder
from decube.archives.manifest import chunk_name
from decube.kit.tasks import cancel_and_wait, first_error
from decube.store.digests import PartsDigest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable

    from decube.archives.chunks import ChunkFormat
    from decube.archives.location.protocol import Location
    from decube.archives.manifest import ChunkEntry

CHUNKS_IN_FLIGHT: Final = 2
PIECES_QUEUED: Final = 4
PIECES_AHEAD: Final = 4


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The size, checksum and chunks of a written archive."""

    size_bytes: int
    checksum: str
    chunks: tuple[ChunkEntry, ...]


async def write_chunks(
    location: Location,
    folder: str,
    content: AsyncIterator[bytes],
    form: ChunkFormat,
    on_progress: Callable[[int, int], None],
) -> WriteResult:
    """Write content as chunks below `folder`.

    `on_progress` gets the plain bytes and durable chunks so far. Errors of the location and of the
    content pass unchanged, and the chunks that were written stay.
    """
    writer = _ChunkWriter(location, folder, form, on_progress)
    try:
        async with read_ahead(content) as ahead, asyncio.TaskGroup() as tasks:
            await writer.run(ahead, tasks)
    except BaseExceptionGroup as group:
        raise first_error(group) from group
    return WriteResult(writer.size_bytes, writer.digest.hexdigest(), tuple(writer.chunks))


class _ChunkWriter:
    def __init__(
        self,
        location: Location,
        folder: str,
        form: ChunkFormat,
        on_progress: Callable[[int, int], None],
    ) -> None:
        self._location = location
        self._folder = folder
        self._form = form
        self._on_progress = on_progress
        self._slots = asyncio.Semaphore(CHUNKS_IN_FLIGHT)
        self.digest = PartsDigest()
        self.size_bytes = 0
        self.chunks: list[ChunkEntry] = []
        self._durable = 0

    async def run(self, content: AsyncIterator[bytes], tasks: asyncio.TaskGroup) -> None:
        encoder: ChunkEncoder | None = None
        queue: asyncio.Queue[bytes | None] = asyncio.Queue()
        async for piece in split_at_chunk_boundaries(content, self._form.plain_bytes_max):
            if encoder is None:
                await self._slots.acquire()
                encoder, queue = ChunkEncoder(self._form), asyncio.Queue(PIECES_QUEUED)
                key = f"{self._folder}/{chunk_name(len(self.chunks))}"
                tasks.create_task(self._store_chunk(key, queue), name="chunk")
            stored = await self._encode_piece(encoder, piece)
            self.size_bytes += len(piece)
            await _enqueue_pieces(queue, stored)
            self._on_progress(self.size_bytes, self._durable)
            if encoder.plain_bytes == self._form.plain_bytes_max:
                await self._finish_chunk(encoder, queue)
                encoder = None
        if encoder is not None:
            await self._finish_chunk(encoder, queue)

    async def _encode_piece(self, encoder: ChunkEncoder, piece: bytes) -> list[bytes]:
        hashing = asyncio.to_thread(self.digest.update, piece)
        if self._form.is_plain:
            await hashing
            return encoder.add(piece)
        _, stored = await asyncio.gather(hashing, asyncio.to_thread(encoder.add, piece))
        return stored

    async def _finish_chunk(
        self, encoder: ChunkEncoder, queue: asyncio.Queue[bytes | None]
    ) -> None:
        await _enqueue_pieces(queue, await asyncio.to_thread(encoder.finish))
        await queue.put(None)
        self.chunks.append(encoder.manifest_entry(chunk_name(len(self.chunks)), self.digest.cut()))

    async def _store_chunk(self, key: str, queue: asyncio.Queue[bytes | None]) -> None:
        await self._location.write(key, _iter_queued_pieces(queue))
        self._durable += 1
        self._on_progress(self.size_bytes, self._durable)
        self._slots.release()


async def split_at_chunk_boundaries(
    content: AsyncIterator[bytes], chunk_bytes: int
) -> AsyncIterator[bytes]:
    """Split the blocks of a stream at chunk boundaries."""
    left = chunk_bytes
    async for block in content:
        rest = block
        while len(rest) > left:
            yield rest[:left]
            rest, left = rest[left:], chunk_bytes
        if rest:
            yield rest
        left = left - len(rest) or chunk_bytes


async def _enqueue_pieces(queue: asyncio.Queue[bytes | None], pieces: list[bytes]) -> None:
    for piece in pieces:
        await queue.put(piece)


async def _iter_queued_pieces(queue: asyncio.Queue[bytes | None]) -> AsyncIterator[bytes]:
    while (piece := await queue.get()) is not None:
        yield piece


class _EndOfStream(NamedTuple):
    """The end-of-stream marker, with the error that ended the stream, if any."""

    error: Exception | None


@asynccontextmanager
async def read_ahead(pieces: AsyncIterator[bytes]) -> AsyncIterator[AsyncIterator[bytes]]:
    """Read a stream in a separate task; its error is raised after its last piece."""
    queue: asyncio.Queue[bytes | _EndOfStream] = asyncio.Queue(PIECES_AHEAD)

    async def fill() -> None:
        error = None
        try:
            async for piece in pieces:
                await queue.put(piece)
        except Exception as failure:  # noqa: BLE001 - raised where the pieces are taken
            error = failure
        await queue.put(_EndOfStream(error))

    async def take() -> AsyncGenerator[bytes]:
        while not isinstance(piece := await queue.get(), _EndOfStream):
            yield piece
        if piece.error is not None:
            raise piece.error

    filling = asyncio.create_task(fill(), name="read-ahead")
    try:
        yield take()
    finally:
        await cancel_and_wait(filling)
