"""Decodes a dump without a store."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from decube import _native
from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterable


async def dump_items(pieces: AsyncIterable[bytes]) -> AsyncGenerator[Any]:
    """Return the items of a dump, such as `("put", (key, value, ...))`. Raises `Corrupt`."""
    decoder = _native.DumpDecoder()
    try:
        async for piece in pieces:
            for item in await asyncio.to_thread(decoder.feed, piece):
                yield item
        decoder.finish()
    except _native.StoreError as error:
        raise Corrupt(f"the dump is damaged: {error.args[1]}") from None
