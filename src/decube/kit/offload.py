"""Runs CPU-bound work on large inputs in a thread, so that the event loop keeps serving.

The *weight* of an input estimates that work. A JSON value or 100 bytes weigh 1, and cost at most
some 60 microseconds in any step of a request. Light work runs inline and pays nothing. Other work
goes to one of two threads, so that an ordinary large object never waits for a huge one.

A thread shares the GIL with the loop. So the function must be Python code, or call C code that ends
within milliseconds, and it must not touch state that the loop changes.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable


LARGE: Final = 1_000
"""The smallest weight that is offloaded to a thread."""
HUGE: Final = 30_000
_BYTES_PER_UNIT: Final = 100
_NOT_BEFORE_VALUES: Final = bytes(set(range(256)) - set(b",{["))
_SWITCH_INTERVAL_S: Final = 0.0005
"""The loop waits this long for the GIL after each system call. Python's default is 5 ms."""

_large: Final = ThreadPoolExecutor(1, "decube-large")
_huge: Final = ThreadPoolExecutor(1, "decube-huge")


def estimate_json_cost(json_text: bytes) -> int:
    """Estimate the CPU cost of processing a JSON document, from its size and punctuation."""
    values = len(json_text.translate(None, _NOT_BEFORE_VALUES))
    return values + len(json_text) // _BYTES_PER_UNIT


async def offload[**P, T](
    weight: int, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs
) -> T:
    """Call a function: inline if `weight` is small, otherwise in a worker thread."""
    if weight < LARGE:
        return function(*arguments, **keywords)
    thread, call = _large if weight < HUGE else _huge, partial(function, *arguments, **keywords)
    return await asyncio.get_running_loop().run_in_executor(thread, _call_in_thread, call)


def _call_in_thread[T](call: Callable[[], T]) -> T:
    with _quick_switches:
        return call()


class _ShortGilSwitchInterval:
    """Shortens Python's GIL switch interval while a worker thread runs."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._threads = 0
        self._default_s = sys.getswitchinterval()

    def __enter__(self) -> None:
        with self._lock:
            self._threads += 1
            sys.setswitchinterval(_SWITCH_INTERVAL_S)

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._threads -= 1
            if not self._threads:
                sys.setswitchinterval(self._default_s)


_quick_switches: Final = _ShortGilSwitchInterval()
