"""Wakes a thread of the Rust core once for all the work of a loop iteration."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


class Flusher:
    """Merges requests for a flush, so that their work shares system calls and syncs."""

    def __init__(self, flush: Callable[[], None]) -> None:
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        self._is_scheduled = False

    def flush_soon(self) -> None:
        """Flush after the callbacks that are ready to run."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._flush_now)

    def _flush_now(self) -> None:
        self._is_scheduled = False
        self._flush()
