"""The three forms in which a growing log is sent.

* Plain: the bytes as they are. If the server stops, the connection breaks off, so that the client
  sees that more may follow.
* Server-sent events: text, with an id of `ATTEMPT:OFFSET`. A browser sends the last one when it
  connects again, and continues there. The event `end` is the last one.
* WebSocket: text messages, and a close code with the reason.

Text has whole characters; bytes that are not UTF-8 become U+FFFD.
"""

from __future__ import annotations

import asyncio
import codecs
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import msgspec
import structlog

from decube.kit.errors import DecubeError, Denied, Internal, Unauthenticated
from decube.serving.rest import websocket
from decube.serving.rest.errors import error_detail
from decube.serving.rest.responses import STREAMED
from decube.serving.rest.transport.connection import abort_connection

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from litestar.types import Receive, Scope, Send

    from decube.parts.jobs.logs.blocks import LogId
    from decube.serving.rest.cors import Cors
    from decube.serving.rest.responses import Header
    from decube.serving.rest.routes import RestStreams
    from decube.serving.rest.websocket import WebSocket

PLAIN: Final = (
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"x-content-type-options", b"nosniff"),
    (b"cache-control", b"no-store"),
)
_EVENTS: Final = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store"),
    STREAMED,
)
_OK: Final = 200
_encode = msgspec.json.Encoder(enc_hook=str).encode
_DEFECT = Internal("internal error: see the server's log")
_RANGE: Final = re.compile(rb"bytes=([0-9]{0,15})-([0-9]{0,15})")
_log = structlog.get_logger("decube.api.rest")


class Sink(Protocol):
    """Where a stream sends a log."""

    async def open(self) -> None:
        """Begin the response. Errors before are normal responses."""
        ...

    async def write(self, piece: bytes) -> None:
        """Send the next bytes; an empty piece keeps an idle connection open."""
        ...

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """End the response: the log is complete, the server stops, or there is an error."""
        ...


class PlainSink:
    """Bytes as they are."""

    def __init__(self, scope: Scope, send: Send, headers: tuple[Header, ...]) -> None:
        self._scope = scope
        self._send = send
        self._headers = headers

    async def open(self) -> None:
        """Send the headers."""
        headers = [*PLAIN, STREAMED, *self._headers]
        await self._send({"type": "http.response.start", "status": _OK, "headers": headers})

    async def write(self, piece: bytes) -> None:
        """Send bytes."""
        await self._send({"type": "http.response.body", "body": piece, "more_body": True})

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """End the response, or break it off."""
        if reason is None and is_complete:
            await self._send({"type": "http.response.body", "body": b"", "more_body": False})
        else:
            abort_connection(self._scope)


class _Text:
    """Decodes a log, and knows the offset after the last whole character."""

    def __init__(self, offset: int) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._read = offset
        self.offset = offset

    def decode(self, piece: bytes) -> str:
        text = self._decoder.decode(piece)
        self._read += len(piece)
        self.offset = self._read - len(self._decoder.getstate()[0])
        return text


class EventSink:
    """Server-sent events."""

    def __init__(self, send: Send, log: LogId, offset: int) -> None:
        self._send = send
        self._attempt = log.attempt
        self._text = _Text(offset)

    async def open(self) -> None:
        """Send the headers."""
        await self._send({"type": "http.response.start", "status": _OK, "headers": _EVENTS})

    async def write(self, piece: bytes) -> None:
        """Send an event, or a comment."""
        text = self._text.decode(piece)
        await self._write(self._event(text) if text else ":\n\n")

    def _event(self, text: str) -> str:
        # The format has no carriage returns: each kind of line end begins a new line.
        lines = text.replace("\r\n", "\n").replace("\r", "\n").replace("\n", "\ndata: ")
        return f"id: {self._attempt}:{self._text.offset}\ndata: {lines}\n\n"

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Send the last event. Without one, the browser connects again."""
        if reason is not None:
            await self._write(f"event: failure\ndata: {_encode(error_detail(reason)).decode()}\n\n")
        elif is_complete:
            await self._write("event: end\ndata:\n\n")
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _write(self, text: str) -> None:
        body = text.encode()
        await self._send({"type": "http.response.body", "body": body, "more_body": True})


class SocketSink:
    """A WebSocket."""

    def __init__(self, scope: Scope, send: Send, cors: Cors, offset: int) -> None:
        self._scope = scope
        self._send = send
        self._cors = cors
        self._text = _Text(offset)
        self._socket: WebSocket | None = None

    async def open(self) -> None:
        """Answer the handshake."""
        self._socket = await websocket.WebSocket.open(self._scope, self._send, self._cors)

    async def write(self, piece: bytes) -> None:
        """Send a message, or a ping."""
        if self._socket is None:
            return
        if text := self._text.decode(piece):
            await self._socket.send_text(text)
        else:
            await self._socket.ping()

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Close the connection with the reason."""
        if self._socket is None:
            return
        if reason is not None:
            is_refusal = isinstance(reason, Denied | Unauthenticated)
            code = websocket.POLICY_VIOLATION if is_refusal else websocket.INTERNAL_ERROR
            await self._socket.close(code, reason.message)
        elif is_complete:
            await self._socket.close(websocket.NORMAL, "the log is complete")
        else:
            await self._socket.close(websocket.GOING_AWAY, "the server stops")


# MERGED Sends a growing log until its end, or until the client, the server or a permission ends it.
# MERGED
# MERGED A stream holds one piece in memory, and the next one is read when the client has accepted it. So a
# MERGED slow client delays only itself.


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


# MERGED A part of a log as a response of known length.


class ByteRange(NamedTuple):
    """The bytes from `start` to before `end`."""

    start: int
    end: int


def read_range(header: bytes, size: int) -> ByteRange | None:
    """Return the part that a header `Range` wants; None for everything (RFC 9110, 14.2).

    It is empty if the log is shorter. Several ranges at once are ignored, as the standard allows.
    """
    found = _RANGE.fullmatch(header.strip())
    if found is None or found.groups() == (b"", b""):
        return None
    first, last = found.groups()
    if not first:
        return ByteRange(max(0, size - int(last)), size)
    end = min(size, int(last) + 1) if last else size
    if last and int(last) < int(first):
        return None
    return ByteRange(int(first), end)


class PartAnswer:
    """Sends a part. An error after its start breaks off the connection."""

    def __init__(
        self,
        pieces: AsyncIterator[bytes],
        part: ByteRange,
        status: int,
        headers: tuple[Header, ...],
    ) -> None:
        self._pieces = pieces
        self._length = part.end - part.start
        self._status = status
        self._headers = headers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the headers and all pieces."""
        headers = [
            *PLAIN,
            *self._headers,
            (b"accept-ranges", b"bytes"),
            (b"content-length", b"%d" % self._length),
        ]
        # An error before the first piece still gets a normal response.
        piece = await anext(self._pieces, b"")
        gone = asyncio.create_task(wait_until_gone(receive), name="log-client-gone")
        try:
            await send({"type": "http.response.start", "status": self._status, "headers": headers})
            while piece and not gone.done():
                await send({"type": "http.response.body", "body": piece, "more_body": True})
                piece = await anext(self._pieces, b"")
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        except DecubeError:
            abort_connection(scope)
            await gone
        finally:
            gone.cancel()
            await asyncio.gather(gone, return_exceptions=True)
