"""The three forms in which a growing log is sent.

* Plain: the bytes as they are. If the server stops, the connection breaks off, so that the client
  sees that more may follow.
* Server-sent events: text, with an id of `ATTEMPT:OFFSET`. A browser sends the last one when it
  connects again, and continues there. The event `end` is the last one.
* WebSocket: text messages, and a close code with the reason.

Text has whole characters; bytes that are not UTF-8 become U+FFFD.
"""

from __future__ import annotations

import codecs
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.kit.errors import DecubeError, Denied, Unauthenticated
from decube.serving.rest import websocket
from decube.serving.rest.connection import break_off
from decube.serving.rest.errors import error_detail
from decube.serving.rest.responses import STREAMED

if TYPE_CHECKING:
    from litestar.types import Scope, Send

    from decube.parts.jobs.logs.block import LogId
    from decube.serving.rest.cors import Cors
    from decube.serving.rest.responses import Header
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
            break_off(self._scope)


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
            code = websocket.REFUSED if is_refusal else websocket.FAILED
            await self._socket.close(code, reason.message)
        elif is_complete:
            await self._socket.close(websocket.NORMAL, "the log is complete")
        else:
            await self._socket.close(websocket.GOING_AWAY, "the server stops")
