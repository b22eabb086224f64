"""Reads and verifies the content of a snapshot or backup.

One range is requested while another is decoded, so memory is bounded. Bytes are returned before the
hash of their chunk is known: a consumer must not use them before the stream has ended without an
error.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

from decube.archives.chunks import ChunkDecoder
from decube.archives.encryption import missing_key_error
from decube.kit.errors import Damaged, NotFound
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Iterator

    from decube.archives.encryption import DecryptionKeys
    from decube.archives.index import ManifestIndex
    from decube.archives.manifest import ChunkEntry, Manifest


class ChunkReader:
    """Reads the chunks of one snapshot or backup."""

    def __init__(
        self, index: ManifestIndex[Any], manifest: Manifest, *, keys: DecryptionKeys | None = None
    ) -> None:
        self._location = index.location
        self._folder = index.folder(manifest.id)
        self._manifest = manifest
        self._keys = None if manifest.encryption == "none" else keys
        self._title = f"{index.format.noun} {manifest.id}"
        self._content = index.format.content

    @property
    def can_decode(self) -> bool:
        """Whether the content is not encrypted, or there is a key."""
        return self._manifest.encryption == "none" or self._keys is not None

    @property
    def is_plain(self) -> bool:
        """Whether the chunks are stored without compression and encryption."""
        return self._manifest.compression == self._manifest.encryption == "none"

    async def content(
        self, *, check_hashes: bool = True, on_progress: Callable[[int, int], None] | None = None
    ) -> AsyncGenerator[bytes]:
        """Read the plain content; `on_progress` gets the plain bytes and chunks read so far.

        Raises `Damaged` for anything that differs from the manifest, and `Denied` for encrypted
        content without its key.
        """
        manifest = self._manifest
        if not self.can_decode:
            raise missing_key_error(self._title)
        # The hashes of unchanged parts already cover all of it.
        digest_of_all = hashlib.sha256() if check_hashes and not self.is_plain else None
        size_bytes = 0
        for number, entry in enumerate(manifest.chunks):
            async with aclosing(self.read_plain_chunk(entry, check_hash=check_hashes)) as pieces:
                async for piece in pieces:
                    if digest_of_all is not None:
                        await asyncio.to_thread(digest_of_all.update, piece)
                    size_bytes += len(piece)
                    yield piece
                    if on_progress is not None:
                        on_progress(size_bytes, number)
        if on_progress is not None:
            on_progress(size_bytes, len(manifest.chunks))
        if digest_of_all is not None and digest_of_all.hexdigest() != manifest.checksum:
            raise Damaged(
                f"{self._title} is damaged: the SHA-256 of its {self._content} differs from the "
                "manifest's"
            )

    async def read_plain_chunk(
        self, entry: ChunkEntry, *, check_hash: bool
    ) -> AsyncGenerator[bytes]:
        """Read a chunk's plain bytes. Raises `Damaged`, at the latest after the last byte."""
        title, compression = self.chunk_title(entry), self._manifest.compression
        decoder = ChunkDecoder(title, entry, compression, self._keys, check_hash=check_hash)
        async with aclosing(self.read_stored_chunk(entry)) as stored:
            async for piece in stored:
                for plain in await asyncio.to_thread(decoder.add, piece):
                    yield plain
        for plain in await asyncio.to_thread(decoder.finish):
            yield plain

    async def read_verified_chunk(self, entry: ChunkEntry) -> AsyncGenerator[bytes]:
        """Read a chunk as it is stored. Raises `Damaged`, at the latest after the last byte."""
        digest = hashlib.sha256()
        async with aclosing(self.read_stored_chunk(entry)) as stored:
            async for piece in stored:
                await asyncio.to_thread(digest.update, piece)
                yield piece
        if digest.hexdigest() != entry.sha256:
            raise Damaged(
                f"{self.chunk_title(entry)} is damaged: its SHA-256 differs from the manifest's"
            )

    async def read_stored_chunk(self, entry: ChunkEntry) -> AsyncGenerator[bytes]:
        """Read a chunk as it is stored. Raises `Damaged` if it is missing or too short."""
        key, title = f"{self._folder}/{entry.name}", self.chunk_title(entry)
        ranges = _split_into_ranges(entry.stored_bytes, self._location.range_bytes)
        reading = asyncio.ensure_future(self._location.read(key, *next(ranges)))
        try:
            left = entry.stored_bytes
            while left:
                piece = await reading
                left -= len(piece)
                if next_range := next(ranges, None):
                    reading = asyncio.ensure_future(self._location.read(key, *next_range))
                elif left:
                    raise Damaged(f"{title} is damaged: it is {left} bytes short")
                yield piece
        except NotFound as error:
            raise missing_chunk_error(title) from error
        finally:
            await cancel_and_wait(reading)

    def chunk_title(self, entry: ChunkEntry) -> str:
        """Return the name of a chunk for messages, such as `chunk-0 of snapshot ID`."""
        return f"{entry.name} of {self._title}"


def missing_chunk_error(title: str) -> Damaged:
    """Return the error for a chunk that does not exist."""
    return Damaged(f"{title} is missing: it was deleted, or never copied")


def _split_into_ranges(size_bytes: int, range_bytes: int) -> Iterator[tuple[int, int]]:
    """Split a size into (offset, length) ranges."""
    for offset in range(0, size_bytes, range_bytes):
        yield offset, min(range_bytes, size_bytes - offset)
