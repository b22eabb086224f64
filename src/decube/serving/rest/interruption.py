"""Ends an endless response without tasks that wait for its end, which thousands of streams need."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING

from decube.serving.rest.connection import call_when_gone, is_gone

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from litestar.types import Scope

    from decube.serving.open_streams import Revocation
    from decube.serving.rest.drain import Drain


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
def until_over(scope: Scope, drain: Drain, revocation: Revocation) -> Iterator[None]:
    """Leave the block when the client disconnects or loses its access, or the server stops."""
    with interruptible() as end, drain.calls(end):
        revocation.add_done_callback(lambda _: end())
        call_when_gone(scope, end)
        if is_gone(scope):
            # Not immediately: only a task that waits can be cancelled at a known place.
            asyncio.get_running_loop().call_soon(end)
        try:
            yield
        finally:
            call_when_gone(scope, None)
