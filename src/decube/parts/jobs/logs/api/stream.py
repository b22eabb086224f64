"""Sends a growing log until its end, or until the client, the server or a permission ends it.

A stream holds one piece in memory, and the next one is read when the client has accepted it. So a
slow client delays only itself.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

import structlog

from decube.kit.errors import DecubeError, Internal

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from litestar.types import Receive, Scope, Send

    from decube.parts.jobs.logs.api.sinks import Sink
    from decube.serving.rest.routes import RestStreams

_log = structlog.get_logger("decube.api.rest")
_DEFECT = Internal("internal error: see the server's log")


class Exchange(NamedTuple):
    """The ASGI objects of a request."""

    scope: Scope
    receive: Receive
    send: Send


async def send_log(
    pieces: AsyncIterator[bytes], sink: Sink, exchange: Exchange, streams: RestStreams
) -> None:
    """Send all pieces. Raises errors until the response has begun."""
    await sink.open()
    scope, receive, send = exchange
    refusal = streams.revocation_of(scope)
    gone = asyncio.create_task(wait_until_gone(receive), name="log-client-gone")
    stopping = asyncio.create_task(streams.drain.wait_until_begun(), name="log-drain")
    reason: DecubeError | None = None
    is_complete = False
    try:
        is_complete = await _copy(
            pieces, sink, {gone, stopping}, refusal, streams.bookmark_interval_s
        )
    except DecubeError as error:
        reason = error
    except Exception:  # noqa: BLE001 - the status was already sent
        _log.exception("cannot send a log")
        reason = _DEFECT
    finally:
        is_gone = gone.done()
        for task in (gone, stopping, refusal):
            task.cancel()
        await asyncio.gather(gone, stopping, return_exceptions=True)
    if is_gone:
        # Only a HEAD request still waits for an end.
        await send({"type": "http.response.body", "body": b"", "more_body": False})
    else:
        await sink.end(reason, is_complete=is_complete)
        await wait_until_gone(receive)  # without it, a response that broke off counts as a defect


async def _copy(
    pieces: AsyncIterator[bytes],
    sink: Sink,
    ends: set[asyncio.Task[None]],
    refusal: asyncio.Future[Any],
    interval_s: float,
) -> bool:
    """Return whether the log is complete."""
    reading = asyncio.ensure_future(anext(pieces, None))
    try:
        while True:
            done, _ = await asyncio.wait(
                {reading, refusal, *ends}, timeout=interval_s, return_when=asyncio.FIRST_COMPLETED
            )
            if done & ends:
                return False
            if refusal in done:
                await sink.write(b"")  # raises the reason
                return False
            if not done:
                await sink.write(b"")
                continue
            piece = reading.result()
            if piece is None:
                return True
            await sink.write(piece)
            reading = asyncio.ensure_future(anext(pieces, None))
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)


async def wait_until_gone(receive: Receive) -> None:
    """Return when the client has disconnected."""
    while (await receive())["type"] != "http.disconnect":
        pass
