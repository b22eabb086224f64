"""A thread for the file operations of one task. The agent's common threads could delay a pause."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Closed
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import Callable

_CALL_S_MAX: Final = 3600.0


class WorkerThread:
    """Runs one function at a time. A cancellation waits for it, since it uses open files."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "decube-replica")
        self._is_cancelled = threading.Event()

    async def run[*Arguments, T](self, function: Callable[[*Arguments], T], *args: *Arguments) -> T:
        """Return the result of a function."""
        running = asyncio.wrap_future(self._executor.submit(function, *args))
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            self._is_cancelled.set()
            with suppress(Exception):
                await delay_cancellation(running, _CALL_S_MAX)
            raise

    def check(self) -> None:
        """Raise `Closed` in the thread if its task was cancelled."""
        if self._is_cancelled.is_set():
            raise Closed("the task was cancelled")

    def close(self) -> None:
        """End the thread."""
        self._executor.shutdown(wait=False)
