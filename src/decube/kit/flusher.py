"""Wakes a thread of the Rust core once for all the work of a loop iteration."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_AWAITED_MAX: Final = 4


class Flusher:
    """Merges requests for a flush, so that their work shares system calls and syncs."""

    def __init__(self, flush: Callable[[], None]) -> None:
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        self._is_scheduled = False
        self._awaited = 0

    def flush_soon(self) -> None:
        """Flush after the callbacks that are ready to run."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._flush_now)

    def flush_in_small_batches(self) -> None:
        """Like `flush_soon`, but flush at once after a few calls, for work that a peer awaits.

        Otherwise all peers would get their results together, and leave the event loop idle until
        their next requests arrive.
        """
        self._awaited += 1
        if self._awaited < _AWAITED_MAX:
            self.flush_soon()
        else:
            self._awaited = 0
            self._flush()

    def _flush_now(self) -> None:
        self._is_scheduled, self._awaited = False, 0
        self._flush()
