"""Tunes glibc's malloc and Python's garbage collector to keep processes small."""

from __future__ import annotations

import gc
from typing import Final

LARGE_BYTES: Final = 128 << 10
SERVER_GC_THRESHOLDS: Final = (50_000, 10, 10)
"""Requests in flight hold tens of thousands of containers, which are freed without a collection."""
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


def _call_libc(name: str, *arguments: int) -> None:
    import ctypes  # noqa: PLC0415 - only where it is used

    function = getattr(ctypes.CDLL(None), name, None)
    if function is not None:
        function(*arguments)
