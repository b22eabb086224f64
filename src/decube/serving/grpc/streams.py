"""Streams of responses. They end with the permission of their caller, and when the server stops."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.serving.open_streams import Revocation


async def send_stream(
    messages: AsyncIterator[Any],
    send: Callable[[Any], Awaitable[None]],
    check: Callable[[], Awaitable[None]],
    revocation: Revocation,
    stopping: asyncio.Event,
) -> None:
    """Send all messages, each after a check. Raises what the check raises, and `Unavailable`."""
    stop = asyncio.ensure_future(stopping.wait())
    reading = asyncio.ensure_future(anext(messages, None))
    awaited: set[asyncio.Future[Any]] = {revocation, stop}
    try:
        while True:
            await asyncio.wait(awaited | {reading}, return_when=asyncio.FIRST_COMPLETED)
            if revocation.done():
                raise revocation.result()
            await check()
            if stop.done():
                raise Unavailable("the server stops: call again")
            message = reading.result()
            if message is None:
                return
            await send(message)
            reading = asyncio.ensure_future(anext(messages, None))
    finally:
        revocation.cancel()
        stop.cancel()
        reading.cancel()
        await asyncio.gather(stop, reading, return_exceptions=True)
