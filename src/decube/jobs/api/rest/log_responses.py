"""Sends a log as an HTTP response: a byte range of it, or a stream that follows it.

A stream has one of three formats:

* Plain: the raw bytes. If the server stops, it aborts the connection, so that the client sees that
  more may follow.
* Server-sent events: text, with the id `ATTEMPT:OFFSET`. A reconnecting browser sends the last id,
  and continues there. The last event is `end`.
* WebSocket: text messages, and a close code with the reason.

Text is split only between characters, and bytes that are not UTF-8 become U+FFFD. A stream holds
one chunk in memory and reads the next when the client has accepted it, so a slow client delays only
itself. It ends with the log, the connection, the server, or the user's permission.
"""

from __future__ import annotations

import asyncio
import codecs
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import msgspec
import structlog

from decube.kit.errors import DecubeError, Denied, Internal, Unauthenticated
from decube.kit.tasks import cancel_and_wait
from decube.serving.rest import websocket
from decube.serving.rest.errors import error_detail
from decube.serving.rest.responses import STREAMED, Header, Response
from decube.serving.rest.streams import wait_for_disconnect
from decube.serving.rest.transport.connection import abort_connection

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.jobs.logs.blocks import LogId
    from decube.serving.rest.asgi import ASGIApp, Receive, Scope, Send
    from decube.serving.rest.cors import Cors
    from decube.serving.rest.routing import RestStreams
    from decube.serving.rest.websocket import WebSocket

PLAIN_TEXT_HEADERS: Final = (
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"x-content-type-options", b"nosniff"),
    (b"cache-control", b"no-store"),
)
_EVENT_STREAM_HEADERS: Final = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store"),
    STREAMED,
)
_OK: Final = 200
_encode = msgspec.json.Encoder(enc_hook=str).encode
_INTERNAL_ERROR = Internal("internal error: see the server's log")
_RANGE: Final = re.compile(rb"bytes=([0-9]{0,15})-([0-9]{0,15})")
_log = structlog.get_logger("decube.api.rest")


class LogSink(Protocol):
    """Writes a streamed log to a client in one wire format."""

    async def open(self) -> None:
        """Begin the HTTP response. Errors before this call become normal error responses."""
        ...

    async def write(self, chunk: bytes) -> None:
        """Send a chunk of the log. An empty chunk keeps an idle connection alive."""
        ...

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """End the response, because the log is complete, the server stops, or on an error."""
        ...


class PlainTextSink:
    """Streams a log as raw bytes."""

    def __init__(self, scope: Scope, send: Send, headers: tuple[Header, ...]) -> None:
        self._scope = scope
        self._send = send
        self._headers = headers

    async def open(self) -> None:
        """Send the response headers."""
        headers = [*PLAIN_TEXT_HEADERS, STREAMED, *self._headers]
        await self._send({"type": "http.response.start", "status": _OK, "headers": headers})

    async def write(self, chunk: bytes) -> None:
        """Send a chunk of the response body."""
        await self._send({"type": "http.response.body", "body": chunk, "more_body": True})

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """End the response if the log is complete, and abort the connection otherwise."""
        if reason is None and is_complete:
            await self._send({"type": "http.response.body", "body": b"", "more_body": False})
        else:
            abort_connection(self._scope)


class _Utf8Decoder:
    """Decodes a log incrementally, tracking the offset after the last complete character."""

    def __init__(self, offset: int) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._read = offset
        self.offset = offset

    def decode(self, chunk: bytes) -> str:
        text = self._decoder.decode(chunk)
        self._read += len(chunk)
        self.offset = self._read - len(self._decoder.getstate()[0])
        return text


class ServerSentEventSink:
    """Streams a log as server-sent events."""

    def __init__(self, send: Send, log: LogId, offset: int) -> None:
        self._send = send
        self._attempt = log.attempt
        self._text = _Utf8Decoder(offset)

    async def open(self) -> None:
        """Send the response headers of the event stream."""
        await self._send(
            {"type": "http.response.start", "status": _OK, "headers": _EVENT_STREAM_HEADERS}
        )

    async def write(self, chunk: bytes) -> None:
        """Send a chunk as an event, or a comment as a keep-alive."""
        text = self._text.decode(chunk)
        await self._write(self._format_event(text) if text else ":\n\n")

    def _format_event(self, text: str) -> str:
        # The format has no carriage returns: each kind of line end begins a new line.
        lines = text.replace("\r\n", "\n").replace("\r", "\n").replace("\n", "\ndata: ")
        return f"id: {self._attempt}:{self._text.offset}\ndata: {lines}\n\n"

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Send the last server-sent event, if any. Without one, the browser reconnects."""
        if reason is not None:
            await self._write(f"event: failure\ndata: {_encode(error_detail(reason)).decode()}\n\n")
        elif is_complete:
            await self._write("event: end\ndata:\n\n")
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _write(self, text: str) -> None:
        body = text.encode()
        await self._send({"type": "http.response.body", "body": body, "more_body": True})


class WebSocketSink:
    """Streams a log as WebSocket text messages."""

    def __init__(self, scope: Scope, send: Send, cors: Cors, offset: int) -> None:
        self._scope = scope
        self._send = send
        self._cors = cors
        self._text = _Utf8Decoder(offset)
        self._socket: WebSocket | None = None

    async def open(self) -> None:
        """Complete the WebSocket handshake."""
        self._socket = await websocket.WebSocket.open(self._scope, self._send, self._cors)

    async def write(self, chunk: bytes) -> None:
        """Send a chunk as a message, or a ping as a keep-alive."""
        if self._socket is None:
            return
        if text := self._text.decode(chunk):
            await self._socket.send_text(text)
        else:
            await self._socket.ping()

    async def end(self, reason: DecubeError | None, *, is_complete: bool) -> None:
        """Close the WebSocket with a code and a reason."""
        if self._socket is None:
            return
        if reason is not None:
            is_denied = isinstance(reason, Denied | Unauthenticated)
            code = websocket.POLICY_VIOLATION if is_denied else websocket.INTERNAL_ERROR
            await self._socket.close(code, reason.message)
        elif is_complete:
            await self._socket.close(websocket.NORMAL, "the log is complete")
        else:
            await self._socket.close(websocket.GOING_AWAY, "the server stops")


class AsgiExchange(NamedTuple):
    """The ASGI scope, receive and send of one request."""

    scope: Scope
    receive: Receive
    send: Send


async def send_log(
    chunks: AsyncIterator[bytes], sink: LogSink, exchange: AsgiExchange, streams: RestStreams
) -> None:
    """Stream a log's chunks to a sink. Errors are raised only before the response has begun."""
    await sink.open()
    scope, receive, send = exchange
    revocation = streams.revocation_of(scope)
    disconnected = asyncio.create_task(wait_for_disconnect(receive), name="log-client-gone")
    stopping = asyncio.create_task(streams.drain.wait_until_begun(), name="log-drain")
    reason: DecubeError | None = None
    is_complete = False
    try:
        is_complete = await _copy_chunks_to_sink(
            chunks, sink, {disconnected, stopping}, revocation, streams.bookmark_interval_s
        )
    except DecubeError as error:
        reason = error
    except Exception:  # noqa: BLE001 - the status was already sent
        _log.exception("cannot send a log")
        reason = _INTERNAL_ERROR
    finally:
        is_disconnected = disconnected.done()
        for task in (disconnected, stopping, revocation):
            task.cancel()
        await asyncio.gather(disconnected, stopping, return_exceptions=True)
    if is_disconnected:
        # Only a HEAD request still waits for an end.
        await send({"type": "http.response.body", "body": b"", "more_body": False})
    else:
        await sink.end(reason, is_complete=is_complete)
        await wait_for_disconnect(
            receive
        )  # without it, an aborted response is logged as an internal error


async def _copy_chunks_to_sink(
    chunks: AsyncIterator[bytes],
    sink: LogSink,
    interruptions: set[asyncio.Task[None]],
    revocation: asyncio.Future[Any],
    interval_s: float,
) -> bool:
    """Send log chunks to the client until the stream must end; return if the log is complete."""
    next_chunk = asyncio.ensure_future(anext(chunks, None))
    try:
        while True:
            done, _ = await asyncio.wait(
                {next_chunk, revocation, *interruptions},
                timeout=interval_s,
                return_when=asyncio.FIRST_COMPLETED,
            )
            if done & interruptions:
                return False
            if revocation in done:
                await sink.write(b"")  # raises the authorization error
                return False
            if not done:
                await sink.write(b"")
                continue
            chunk = next_chunk.result()
            if chunk is None:
                return True
            await sink.write(chunk)
            next_chunk = asyncio.ensure_future(anext(chunks, None))
    finally:
        await cancel_and_wait(next_chunk)


class ByteRange(NamedTuple):
    """The half-open byte range from `start` to `end`."""

    start: int
    end: int


def parse_range(header: bytes, size: int) -> ByteRange | None:
    """Parse a `Range` header (RFC 9110, 14.2); None means the whole log.

    The range is empty if the log is too short. Multiple ranges are ignored, as the standard allows.
    """
    match = _RANGE.fullmatch(header.strip())
    if match is None or match.groups() == (b"", b""):
        return None
    first, last = match.groups()
    if not first:
        return ByteRange(max(0, size - int(last)), size)
    end = min(size, int(last) + 1) if last else size
    if last and int(last) < int(first):
        return None
    return ByteRange(int(first), end)


def range_response(
    read: Callable[[int, int], AsyncIterator[bytes]],
    size: int,
    header: bytes,
    headers: tuple[Header, ...],
) -> ASGIApp:
    """Respond with the bytes that a `Range` header selects, or with all `size` bytes."""
    byte_range = parse_range(header, size)
    if byte_range is None:
        return RangeResponse(read(0, size), ByteRange(0, size), _OK, headers)
    if byte_range.start >= byte_range.end:
        return Response(416, b"", ((b"content-range", b"bytes */%d" % size),))
    content_range = b"bytes %d-%d/%d" % (byte_range.start, byte_range.end - 1, size)
    headers = (*headers, (b"content-range", content_range))
    return RangeResponse(read(*byte_range), byte_range, 206, headers)


class RangeResponse:
    """Sends a byte range of a log or a file. An error after the headers aborts the connection."""

    def __init__(
        self,
        chunks: AsyncIterator[bytes],
        byte_range: ByteRange,
        status: int,
        headers: tuple[Header, ...],
    ) -> None:
        self._pieces = chunks
        self._length = byte_range.end - byte_range.start
        self._status = status
        self._headers = headers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the headers and all chunks."""
        headers = [
            *self._headers,
            (b"accept-ranges", b"bytes"),
            (b"content-length", b"%d" % self._length),
        ]
        # An error before the first chunk still gets an ordinary error response.
        chunk = await anext(self._pieces, b"")
        disconnected = asyncio.create_task(wait_for_disconnect(receive), name="log-client-gone")
        try:
            await send({"type": "http.response.start", "status": self._status, "headers": headers})
            while chunk and not disconnected.done():
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
                chunk = await anext(self._pieces, b"")
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        except DecubeError:
            abort_connection(scope)
            await disconnected
        finally:
            await cancel_and_wait(disconnected)
