"""Reading a snapshot for a restore without a server."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING

import pytest

from decube.snapshots.offline import consume_in_thread

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator


async def test_a_cancelled_restore_stops_its_read_and_its_thread_first() -> None:
    """Ctrl-C ended with `aclose(): asynchronous generator is already running`."""
    is_stalled, steps = asyncio.Event(), []

    async def stalling() -> AsyncGenerator[bytes]:
        yield b"first"
        is_stalled.set()
        await asyncio.Event().wait()

    def consume(pieces: Iterator[bytes]) -> None:
        try:
            steps.extend(pieces)
        finally:
            steps.append("returned")

    async def restore() -> None:
        async with aclosing(stalling()) as pieces:
            await consume_in_thread(consume, pieces)

    restoring = asyncio.create_task(restore())
    await is_stalled.wait()
    restoring.cancel()
    with pytest.raises(asyncio.CancelledError):
        await restoring
    assert steps == [b"first", "returned"]
