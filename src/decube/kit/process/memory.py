"""Tunes glibc's malloc and Python's garbage collector to keep processes small."""

from __future__ import annotations

import gc
import time
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from ctypes import CDLL

    from decube.kit.clock import Clock

LARGE_BYTES: Final = 128 << 10
SERVER_GC_THRESHOLDS: Final = (50_000, 10, 10)
"""Requests in flight hold tens of thousands of containers, which are freed without a collection."""
_TRIM_INTERVAL_S_MIN: Final = 2.0
_TRIM_TIME_SHARE_MAX: Final = 0.001
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8
_keeps_startup_garbage = False


def release_large_blocks_on_free() -> None:
    """Make glibc return large blocks to the system when they are freed, and use one arena.

    By default it raises its mmap threshold after the first such block, and the per-thread arenas
    then stay large: a backup of any size would cost 20 MB permanently.
    """
    _call_libc("mallopt", _M_MMAP_THRESHOLD, LARGE_BYTES)
    use_single_malloc_arena()


def use_single_malloc_arena() -> None:
    """Limit glibc to one malloc arena, which threads that start later share."""
    _call_libc("mallopt", _M_ARENA_MAX, 1)


def keep_startup_garbage() -> None:
    """Let `freeze_startup_objects` skip its collection, if a quick start matters more than size."""
    global _keeps_startup_garbage  # noqa: PLW0603 - like the state of `gc` itself
    _keeps_startup_garbage = True


def freeze_startup_objects() -> None:
    """Freeze the objects created at startup (`gc.freeze`), and return free heap to the system."""
    if not _keeps_startup_garbage:
        gc.collect()
    gc.freeze()
    _call_libc("malloc_trim", 0)


def release_free_memory() -> None:
    """Collect garbage, and return the free pages of the heap to the system."""
    gc.collect()
    _call_libc("malloc_trim", 0)


async def trim_heap_periodically(clock: Clock) -> None:
    """Return the free pages of glibc and of the Rust core to the system after a burst.

    A large, fragmented heap takes longer to trim, so it is trimmed less often.
    """
    from decube._native import purge_free_memory  # noqa: PLC0415 - only in a server

    duration_s = 0.0
    while True:
        await clock.sleep(max(_TRIM_INTERVAL_S_MIN, duration_s / _TRIM_TIME_SHARE_MAX))
        started_s = time.thread_time()
        _call_libc("malloc_trim", 0)
        purge_free_memory()
        duration_s = time.thread_time() - started_s


def _call_libc(name: str, *arguments: int) -> None:
    if (function := getattr(_libc(), name, None)) is not None:
        function(*arguments)


@cache
def _libc() -> CDLL:
    import ctypes  # noqa: PLC0415 - only where it is used

    return ctypes.CDLL(None)
