"""Ends long-running responses when the client disconnects or loses access, or the server stops.

Callbacks do this instead of waiting tasks, which would be too many for thousands of watches.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING

from decube.serving.rest.transport.connection import is_disconnected, on_disconnect

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

    from decube.serving.open_streams import Revocation
    from decube.serving.rest.asgi import Scope


class Drain:
    """A one-time signal that the server is shutting down, so that streams end."""

    def __init__(self) -> None:
        self._begun = asyncio.Event()
        self._callbacks: set[Callable[[], None]] = set()

    def begin(self) -> None:
        """End all streams, also those that start later."""
        self._begun.set()
        for callback in list(self._callbacks):
            callback()

    async def wait_until_begun(self) -> None:
        """Wait until the server begins to shut down."""
        await self._begun.wait()

    @contextmanager
    def calls(self, callback: Callable[[], None]) -> Iterator[None]:
        """Call `callback` if shutdown begins during the `with` block, or soon if it has begun."""
        self._callbacks.add(callback)
        if self._begun.is_set():
            asyncio.get_running_loop().call_soon(callback)
        try:
            yield
        finally:
            self._callbacks.discard(callback)


@contextmanager
def interruptible() -> Iterator[Callable[[], None]]:
    """Yield a function that interrupts the block, and has no effect after it.

    The current task is cancelled for this, and continues after the block, like at a timeout.
    """
    task = asyncio.current_task()
    is_active, is_interrupted = True, False

    def end() -> None:
        nonlocal is_interrupted
        if is_active and not is_interrupted and task is not None:
            is_interrupted = True
            task.cancel()

    try:
        yield end
    except asyncio.CancelledError:
        if not is_interrupted or task is None or task.uncancel():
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
            # Not immediately: a task can only be cancelled predictably while it is suspended.
            asyncio.get_running_loop().call_soon(end)
        try:
            yield
        finally:
            on_disconnect(scope, None)


def keepalive_delay_s(interval_s: float) -> float:
    """Shorten an interval to end at a whole second, so that many idle streams share a wake-up."""
    return interval_s - (asyncio.get_running_loop().time() + interval_s) % 1


async def wait_for_disconnect(receive: Callable[[], Awaitable[Mapping[str, object]]]) -> None:
    """Return when the client has disconnected."""
    while (await receive())["type"] != "http.disconnect":
        pass
