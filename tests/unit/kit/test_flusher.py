"""A flusher merges the flushes of a loop iteration, and loses none."""

from __future__ import annotations

import asyncio

from decube.kit.flusher import Flusher


async def batches_of(method: str, calls: int) -> list[int]:
    """Return the number of calls before each flush."""
    made, flushed_at = 0, list[int]()
    flusher = Flusher(lambda: flushed_at.append(made))
    for made in range(1, calls + 1):  # noqa: B007 - the flush reads it
        getattr(flusher, method)()
    await asyncio.sleep(0)
    return flushed_at


async def test_the_calls_of_an_iteration_share_one_flush() -> None:
    assert await batches_of("flush_soon", 10) == [10]


async def test_awaited_work_does_not_wait_for_the_end_of_a_long_iteration() -> None:
    assert await batches_of("flush_in_small_batches", 10) == [4, 8, 10]
