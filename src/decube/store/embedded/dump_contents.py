"""Reads and filters the items of a dump without a store."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube import _native
from decube.kit.errors import Corrupt
from decube.store.embedded.errors import translate

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterable, Callable

_ETCD_ACCESS: Final = ("auth", "user", "role")


async def scan_dump(
    pieces: AsyncIterable[bytes], take: Callable[[bytes, bytes], None], end: bytes
) -> list[str] | None:
    """Pass the keys before `end` and their values to `take`, in order and in a worker thread.

    Reads no further than that. Returns the names of etcd's users, None for a dump without users and
    roles. Raises `Corrupt`, and `Unimplemented` for a newer format.
    """
    decoder = _native.DumpDecoder()
    users: list[str] | None = None

    def feed(piece: bytes) -> bool:
        nonlocal users
        for item in _decode(decoder, piece):
            if item[0] == "put":
                if item[1][0] >= end:
                    return False
                take(item[1][0], item[1][1])
            elif item[0] in _ETCD_ACCESS:
                users = users or []
                if item[0] == "user":
                    users.append(item[1])
        return True

    async for piece in pieces:
        if not await asyncio.to_thread(feed, piece):
            break
    return users


async def without_users(pieces: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    """Return a snapshot's dump without etcd's users and roles. Raises like `scan_dump`.

    A store that restores such a dump keeps its own.
    """
    decoder = _native.DumpDecoder()
    encoder: _native.DumpEncoder | None = None

    def convert(piece: bytes) -> bytes:
        nonlocal encoder
        for item in _decode(decoder, piece):
            if item[0] == "head" and (origin := decoder.origin()) is not None:
                encoder = _native.DumpEncoder(item[3], item[4], origin[0], origin[1])
            elif item[0] == "lease" and encoder is not None:
                encoder.lease(*item[1:])
            elif item[0] == "put" and encoder is not None:
                encoder.put(*item[1])
        return b"" if encoder is None else encoder.take()

    async for piece in pieces:
        if converted := await asyncio.to_thread(convert, piece):
            yield converted
    try:
        decoder.finish()
    except _native.StoreError as error:
        raise translate(error) from None
    if encoder is None:
        raise Corrupt("the dump has no head")
    yield encoder.finish()


def _decode(decoder: _native.DumpDecoder, piece: bytes) -> list[_native._DumpItem]:
    try:
        return decoder.feed(piece)
    except _native.StoreError as error:
        raise translate(error) from None
