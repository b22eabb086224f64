"""The format of an etcd snapshot: a bbolt database file, followed by its SHA-256 as a trailer."""

from __future__ import annotations

import asyncio
import hashlib
import struct
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

TRAILER_BYTES: Final = 32
HEAD_BYTES: Final = 80
BLOCK_BYTES: Final = 1 << 18

# The first page: a header of 16 bytes, and bbolt's `meta` with a checksum of its first 56 bytes.
_META_OFFSET: Final = 16
_META: Final = struct.Struct("<IIIIQQQQQQ")
_MAGIC: Final = 0xED0CDAED
_VERSION: Final = 2
_FNV_OFFSET: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3


def database_bytes(head: bytes) -> int | None:
    """Return a bbolt database's size from its first bytes, or None if it is not bbolt."""
    if len(head) < HEAD_BYTES:
        return None
    meta = head[_META_OFFSET:HEAD_BYTES]
    magic, version, page_bytes, _, _, _, _, pages, _, checksum = _META.unpack(meta)
    if (magic, version) != (_MAGIC, _VERSION) or checksum != _fnv_64a_hash(meta[:-8]):
        return None
    return int(pages * page_bytes)


def _fnv_64a_hash(content: bytes) -> int:
    digest = _FNV_OFFSET
    for byte in content:
        digest = (digest ^ byte) * _FNV_PRIME % (1 << 64)
    return digest


class SnapshotVerifier:
    """Verifies a snapshot stream from etcd's `Snapshot` RPC while passing it on.

    `checksum` is the SHA-256 of the database without its trailer, in hex, known at the end.
    """

    def __init__(self, pieces: AsyncIterator[bytes]) -> None:
        self._pieces = pieces
        self.checksum = ""

    async def checked(self) -> AsyncGenerator[bytes]:
        """Yield the etcd database, then its SHA-256. Raises `Unavailable` if it is corrupt."""
        digest = hashlib.sha256()
        held = b""
        is_first = True
        async for block in _coalesce_into_blocks(self._pieces):
            joined = held + block
            if is_first and database_bytes(joined) is None:
                raise Unavailable("etcd sent something else than its database: try again")
            is_first = False
            ready, held = joined[:-TRAILER_BYTES], joined[-TRAILER_BYTES:]
            await asyncio.to_thread(digest.update, ready)
            yield ready
        if is_first or held != digest.digest():
            raise Unavailable(
                "the database that etcd sent is cut off or damaged: its SHA-256 is wrong: try again"
            )
        self.checksum = held.hex()
        yield held


async def _coalesce_into_blocks(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Coalesce etcd's 32 KiB messages into larger blocks, to save thread switches."""
    buffered: list[bytes] = []
    size = 0
    async for piece in pieces:
        buffered.append(piece)
        size += len(piece)
        if size >= BLOCK_BYTES:
            yield b"".join(buffered)
            buffered, size = [], 0
    if size:
        yield b"".join(buffered)
