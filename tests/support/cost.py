"""Measures of work that do not depend on the speed or the load of a machine."""

from __future__ import annotations

import gc
import sys
import time
import tracemalloc
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Work = Callable[[], Awaitable[object]]

_TRIES = 3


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
    count = 0

    def count_event(*_: object) -> None:
        nonlocal count
        count += 1

    gc.disable()  # a collection calls the finalizers of what other tests have left
    sys.setprofile(count_event)
    try:
        await work()
    finally:
        sys.setprofile(None)
        gc.enable()
    return count
