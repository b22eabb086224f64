"""WebSockets (RFC 6455), mostly for streams from the server to the client. wsproto has the frames.

The request passes all checks as a normal GET. `WebSocket.open` then sends 101, and the frames are
the body of this response, so that access control checks each of them like the lines of a watch.
Messages of the client are ignored, unless the caller has a receiver for them.

Browsers let every page open a WebSocket anywhere. So a page must come from this server, or from one
of `api.rest.cors_origins`.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import re
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

lazy from wsproto import events
lazy from wsproto.connection import SERVER, Connection
lazy from wsproto.utilities import LocalProtocolError, generate_accept_token

from decube.kit.errors import DecubeError, Denied
from decube.kit.tasks import wait_at_most
from decube.model.names import quoted
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.responses import STREAMED
from decube.serving.rest.transport.connection import (
    abort_connection,
    hold_memory,
    take_over_connection,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.serving.rest.asgi import Message, Scope, Send
    from decube.serving.rest.cors import Cors

    ChunkSender = Callable[["WebSocket", bytes], Awaitable[None]]
    Receiver = Callable[[bytes], Awaitable[None]]

NORMAL: Final = 1000
GOING_AWAY: Final = 1001
POLICY_VIOLATION: Final = 1008
INTERNAL_ERROR: Final = 1011

_KEY: Final = b"sec-websocket-key"
_PROTOCOL: Final = b"sec-websocket-protocol"
_TOKEN_PROTOCOL: Final = b"base64url.bearer.authorization.k8s.io."
_ACCEPT_PROTOCOL: Final = b"base64url.accept.decube."
_VERSION: Final = b"13"
_VALID_KEY: Final = re.compile(rb"[A-Za-z0-9+/]{22}==")
_SWITCHING_PROTOCOLS, _BAD_REQUEST, _UPGRADE_REQUIRED = 101, 400, 426
_CLOSE_S_MAX: Final = 5.0
_IGNORED_BYTES_MAX: Final = 64 << 10
_MESSAGE_BYTES_MAX: Final = 32 << 20
"""As in Kubernetes, whose Python client sends all that it writes to stdin as one message."""
PROTOCOL: Final = b"decube.stream"
_OK: Final = 200


def is_websocket(scope: Scope) -> bool:
    """Return whether the request is a WebSocket handshake."""
    return _KEY in headers_of(scope)


class WebSocket:
    """One WebSocket connection. When the client closes it, the request gets `http.disconnect`."""

    def __init__(self, scope: Scope, send: Send, receiver: Receiver | None = None) -> None:
        self._scope = scope
        self._send = send
        self._receiver = receiver
        self._received = take_over_connection(scope)
        self._protocol = Connection(SERVER)
        self._missed_pings = 0
        self._reader = asyncio.create_task(self._read_frames(), name="websocket")

    @classmethod
    async def open(cls, scope: Scope, send: Send, cors: Cors) -> WebSocket:
        """Complete the handshake. Raises `HttpError`, and `Denied` for a foreign origin."""
        headers = headers_of(scope)
        check_origin(headers.get(b"origin"), headers.get(b"host", b""), cors)
        return await cls.accept(scope, send, b"")

    @classmethod
    async def accept(
        cls, scope: Scope, send: Send, protocol: bytes, receiver: Receiver | None = None
    ) -> WebSocket:
        """Complete the handshake for any origin. Raises `HttpError`.

        `receiver` gets each message of the client. Nothing more is read while it runs.
        """
        headers = dict(scope["headers"])
        validate_handshake(headers)
        socket = cls(scope, send, receiver)
        fields = [
            (b"upgrade", b"websocket"),
            (b"connection", b"Upgrade"),
            (b"sec-websocket-accept", generate_accept_token(headers[_KEY])),
            STREAMED,
            *([(_PROTOCOL, protocol)] if protocol else ()),
        ]
        start = {"type": "http.response.start", "status": _SWITCHING_PROTOCOLS, "headers": fields}
        await send(start)
        return socket

    async def send_text(self, text: str) -> None:
        """Send a text message."""
        await self._write_frame(events.TextMessage(text))

    async def send_lines(self, lines: bytes) -> None:
        """Send each line of UTF-8 text as a text message, all with one write."""
        texts = (line.decode(errors="replace") for line in lines.splitlines(keepends=True))
        await self._write_frame(*map(events.TextMessage, texts))

    async def send_bytes(self, content: bytes) -> None:
        """Send a binary message."""
        await self._write_frame(events.BytesMessage(content))

    async def ping(self) -> None:
        """Send a ping, so that proxies and the client keep the connection open."""
        await self._write_frame(events.Ping())

    async def ping_until_silent(self, interval_s: float, missed_max: int) -> None:
        """Ping the client, and return when it has sent nothing after so many pings."""
        while self._missed_pings < missed_max:
            self._missed_pings += 1
            await wait_at_most(self.ping(), _CLOSE_S_MAX)  # Unsent output can block it.
            await asyncio.sleep(interval_s)

    async def pong(self) -> None:
        """Send an unsolicited pong: a heartbeat without a response (RFC 6455, 5.5.3)."""
        await self._write_frame(events.Pong())

    async def close(self, code: int, reason: str = "", *, wait_s_max: float | None = None) -> None:
        """Close the connection, and wait for the client to do the same, by default a moment."""
        await self._write_frame(events.CloseConnection(code, reason))
        await asyncio.wait({self._reader}, timeout=wait_s_max or _CLOSE_S_MAX)
        self._reader.cancel()
        abort_connection(self._scope)

    async def wait_until_closed(self) -> None:
        """Wait until the client has closed the connection, or it is lost."""
        await asyncio.wait({self._reader})

    async def _write_frame(self, *frames: events.Event) -> None:
        try:
            content = b"".join(map(self._protocol.send, frames))
        except LocalProtocolError:  # Nothing may follow a close frame.
            return
        await self._send({"type": "http.response.body", "body": content, "more_body": True})

    async def _read_frames(self) -> None:
        """Handle frames until the client closes the connection or violates the protocol."""
        with contextlib.suppress(DecubeError):
            await self._handle_frames()
            await self._write_frame(events.CloseConnection(NORMAL))
        abort_connection(self._scope)

    async def _handle_frames(self) -> None:
        message = bytearray()
        bytes_max = _IGNORED_BYTES_MAX if self._receiver is None else _MESSAGE_BYTES_MAX
        while data := await self._received.get():
            self._missed_pings = 0
            self._protocol.receive_data(data)
            # A large frame comes in pieces, so unmasking it does not block the event loop.
            for event in self._protocol.events():
                if isinstance(event, events.CloseConnection):
                    return
                if isinstance(event, events.Ping):
                    await self._write_frame(event.response())
                elif isinstance(event, events.Message):
                    message += event.data.encode() if isinstance(event.data, str) else event.data
                    if len(message) > bytes_max:
                        return
                    if event.message_finished:
                        if self._receiver is not None:
                            await self._receiver(bytes(message))
                        message.clear()
            hold_memory(self._scope, len(message))


class StreamSocket:
    """Sends a streamed response as WebSocket messages, which `send_chunk` makes of each chunk.

    The request is the same GET with the same checks. Errors are normal responses, so that the
    handshake fails. The caller has checked the origin.

    The default is the subprotocol `decube.stream` of the web page: a browser opens at most six
    connections to a server, and each watch takes one, but it allows hundreds of WebSockets.
    """

    def __init__(
        self,
        scope: Scope,
        send: Send,
        protocol: bytes = PROTOCOL,
        send_chunk: ChunkSender = WebSocket.send_bytes,
        *,
        starts_with_empty_message: bool = False,
    ) -> None:
        self._scope = scope
        self._send = send
        self._protocol = protocol
        self._send_chunk = send_chunk
        self._starts_with_empty_message = starts_with_empty_message
        self._socket: WebSocket | None = None

    @staticmethod
    def is_requested(scope: Scope) -> bool:
        """Return whether the client requests `decube.stream`, and no proxy removed the upgrade."""
        headers = headers_of(scope)
        has_upgrade = b"upgrade" in headers.get(b"connection", b"").lower()
        return has_upgrade and PROTOCOL in offered_subprotocols(headers)

    async def send(self, message: Message) -> None:
        """Translate an ASGI message of the application."""
        if message["type"] == "http.response.start" and message["status"] == _OK:
            self._socket = await WebSocket.accept(self._scope, self._send, self._protocol)
            if self._starts_with_empty_message:
                await self._send_chunk(self._socket, b"")
        elif self._socket is None or message["type"] != "http.response.body":
            await self._send(message)
        else:
            if body := message["body"]:
                await self._send_chunk(self._socket, body)
            if not message.get("more_body"):
                await self._socket.close(NORMAL)


def validate_handshake(headers: Mapping[bytes, bytes]) -> None:
    """Raise `HttpError` unless a handshake has the supported version and a valid key."""
    if headers.get(b"sec-websocket-version") != _VERSION:
        raise HttpError(_UPGRADE_REQUIRED, "invalid", "the version of WebSocket must be 13")
    if not _VALID_KEY.fullmatch(headers.get(_KEY, b"")):
        raise HttpError(_BAD_REQUEST, "invalid", "Sec-WebSocket-Key is not valid")


def offered_subprotocols(headers: Mapping[bytes, bytes]) -> list[bytes]:
    """Return the subprotocols that the client offers, or only b"" if there are none."""
    return [protocol.strip() for protocol in headers.get(_PROTOCOL, b"").split(b",")]


def move_headers_from_subprotocols(headers: dict[bytes, bytes]) -> None:
    """Extract `Authorization` and `Accept` from the list of subprotocols.

    Browsers cannot add headers to a handshake, so Kubernetes' clients encode the token this way.
    """
    offered = offered_subprotocols(headers)
    header_by_prefix = {
        _TOKEN_PROTOCOL: (b"authorization", b"Bearer "),
        _ACCEPT_PROTOCOL: (b"accept", b""),
    }
    for protocol in offered if len(offered) > 1 else ():
        for prefix, (name, start) in header_by_prefix.items():
            if protocol.startswith(prefix):
                encoded = protocol.removeprefix(prefix)
                with contextlib.suppress(ValueError):
                    value = base64.urlsafe_b64decode(encoded + b"=" * (-len(encoded) % 4))
                    headers[name] = start + value
                offered = [remaining for remaining in offered if remaining is not protocol]
    if headers.get(_PROTOCOL):
        headers[_PROTOCOL] = b", ".join(offered)


def check_origin(origin: bytes | None, host: bytes, cors: Cors) -> None:
    """Raise `Denied` unless `Origin` is this server or allowed by CORS."""
    if origin is None or cors.allows(origin):
        return
    url = origin.decode("latin-1")
    if urlsplit(url).netloc.lower() != host.decode("latin-1").lower():
        raise Denied(
            f"web pages may not open this: origin {quoted(url)} is not in api.rest.cors_origins"
        )
