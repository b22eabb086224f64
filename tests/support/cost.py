"""Measures of work that do not depend on the speed or the load of a machine."""

from __future__ import annotations

import asyncio
import gc
import sys
import time
import tracemalloc
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    Work = Callable[[], Awaitable[object]]

_TRIES = 3
_IDLE_CALLS_MAX = 200
"""An iteration of the loop with fewer calls only waits."""


async def cpu_ratio(small: Work, large: Work, *, expected_below: float) -> float:
    """Return how many times the CPU time of `small` is needed for `large`.

    Load only adds time, so the least of a few tries counts.
    """
    small_s = large_s = float("inf")
    for _ in range(_TRIES):
        small_s = min(small_s, await _cpu_s(small), await _cpu_s(small))
        large_s = min(large_s, await _cpu_s(large))
        if large_s < expected_below * small_s:
            break
    return large_s / small_s


async def _cpu_s(work: Work) -> float:
    gc.disable()  # a collection costs as much as all other tests have left
    try:
        began_s = time.process_time()
        await work()
        return time.process_time() - began_s
    finally:
        gc.enable()


async def peak_bytes(work: Work) -> int:
    """Return the most memory that Python allocates for some work."""
    tracemalloc.start()
    try:
        await work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


async def calls_on_loop(work: Work) -> int:
    """Return the number of calls and returns in the thread of the event loop."""
    with _counted_calls() as counts:
        await work()
    return counts[0]


async def longest_stall(work: Work) -> float:
    """Return the largest share of the calls of some work that run without yielding the loop."""
    with _counted_calls() as counts:
        task = asyncio.ensure_future(work())
        while not task.done():
            counts.append(0)
            await asyncio.sleep(0)
    await task
    return max(counts) / sum(count for count in counts if count > _IDLE_CALLS_MAX)


@contextmanager
def _counted_calls() -> Iterator[list[int]]:
    """Add each call and return to the last item of a list."""
    counts = [0]

    def count_event(*_: object) -> None:
        counts[-1] += 1

    gc.disable()  # a collection calls the finalizers of what other tests have left
    sys.setprofile(count_event)
    try:
        yield counts
    finally:
        sys.setprofile(None)
        gc.enable()
