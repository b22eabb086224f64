"""Settings of the C library's allocator, and of garbage collections, that keep processes small.

glibc has the former. With other C libraries they do nothing.
"""

from __future__ import annotations

import gc
from typing import Final

LARGE_BYTES: Final = 128 << 10
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8


def return_large_blocks() -> None:
    """Let the C library return each large block to the system when it is freed.

    glibc does so at first. But after the first such block it takes blocks of that size from its
    heaps, one for each thread, and these stay large: a backup of any size cost 20 MB for good. All
    threads share one heap, because they only wait for others.
    """
    _call("mallopt", _M_MMAP_THRESHOLD, LARGE_BYTES)
    share_one_heap()


def share_one_heap() -> None:
    """Let threads that start later use the heap of the first one, with its free space."""
    _call("mallopt", _M_ARENA_MAX, 1)


def settle() -> None:
    """Exclude what the start has made from garbage collections: it lives as long as the process.

    What is free in the heaps returns to the system. Imports leave much of it.
    """
    gc.collect()
    gc.freeze()
    _call("malloc_trim", 0)


def _call(name: str, *arguments: int) -> None:
    import ctypes  # noqa: PLC0415 - only where it is used

    function = getattr(ctypes.CDLL(None), name, None)
    if function is not None:
        function(*arguments)
