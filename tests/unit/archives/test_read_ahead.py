"""Reading ahead loses no piece of a stream, and stops with the consumer."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.snapshots import gathered, stream
from tests.support.waiting import WAIT_S_MAX

from decube.archives.writer import PIECES_AHEAD, read_ahead
from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


async def test_all_pieces_arrive_in_order() -> None:
    content = bytes(range(256)) * 10
    async with read_ahead(stream(content, 7)) as ahead:
        assert await gathered(ahead) == content


async def test_an_error_follows_the_pieces_that_were_read_before_it() -> None:
    async def failing() -> AsyncIterator[bytes]:
        yield b"a"
        raise Corrupt("damaged")

    async with read_ahead(failing()) as ahead:
        assert await anext(ahead) == b"a"
        with pytest.raises(Corrupt, match="damaged"):
            await anext(ahead)


async def test_reading_ahead_is_limited_and_stops_with_the_consumer() -> None:
    read = 0
    is_ahead = asyncio.Event()

    async def endless() -> AsyncIterator[bytes]:
        nonlocal read
        while True:
            read += 1
            if read > PIECES_AHEAD:
                is_ahead.set()
            yield b"x"

    async with asyncio.timeout(WAIT_S_MAX):
        async with read_ahead(endless()) as ahead:
            await anext(ahead)
            await is_ahead.wait()
        assert read <= PIECES_AHEAD + 2
