"""Ends endless responses when the server stops."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING

from decube.serving.rest.transport.connection import is_disconnected, on_disconnect

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from litestar.types import Scope

    from decube.serving.open_streams import Revocation


class Drain:
    """An event that happens once."""

    def __init__(self) -> None:
        self._begun = asyncio.Event()
        self._callbacks: set[Callable[[], None]] = set()

    def begin(self) -> None:
        """End all streams, also those that start later."""
        self._begun.set()
        for callback in list(self._callbacks):
            callback()

    async def wait_until_begun(self) -> None:
        """Wait for `begin`."""
        await self._begun.wait()

    @contextmanager
    def calls(self, callback: Callable[[], None]) -> Iterator[None]:
        """Have a function called at `begin` during the block, or soon if it has happened."""
        self._callbacks.add(callback)
        if self._begun.is_set():
            asyncio.get_running_loop().call_soon(callback)
        try:
            yield
        finally:
            self._callbacks.discard(callback)


# MERGED Ends an endless response without tasks that wait for its end, which thousands of streams need.


@contextmanager
def interruptible() -> Iterator[Callable[[], None]]:
    """Yield a function that ends the block, and does nothing after it.

    The current task is cancelled for this, and continues after the block, like at a timeout.
    """
    task = asyncio.current_task()
    is_active, is_over = True, False

    def end() -> None:
        nonlocal is_over
        if is_active and not is_over and task is not None:
            is_over = True
            task.cancel()

    try:
        yield end
    except asyncio.CancelledError:
        if not is_over or task is None or task.uncancel():
            raise
    finally:
        is_active = False


@contextmanager
def until_stream_ends(scope: Scope, drain: Drain, revocation: Revocation) -> Iterator[None]:
    """Leave the block when the client disconnects or loses its access, or the server stops."""
    with interruptible() as end, drain.calls(end):
        revocation.add_done_callback(lambda _: end())
        on_disconnect(scope, end)
        if is_disconnected(scope):
            # Not immediately: only a task that waits can be cancelled at a known place.
            asyncio.get_running_loop().call_soon(end)
        try:
            yield
        finally:
            on_disconnect(scope, None)
