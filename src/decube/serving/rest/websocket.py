"""A minimal WebSocket server (RFC 6455), mostly for streams from the server to the client.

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
import hashlib
import re
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from decube.kit.errors import DecubeError, Denied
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
    from collections.abc import Awaitable, Callable, Iterator, Mapping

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
_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_VALID_KEY: Final = re.compile(rb"[A-Za-z0-9+/]{22}==")
_SWITCHING_PROTOCOLS, _BAD_REQUEST, _UPGRADE_REQUIRED = 101, 400, 426
_TEXT, _BINARY, _CLOSE, _PING, _PONG = 1, 2, 8, 9, 10
_FINAL, _CONTROL, _MASKED = 0x80, 0x08, 0x80
_SHORT_MAX, _TWO_BYTES, _EIGHT_BYTES = 125, 126, 127
_TWO_BYTES_MAX: Final = 0xFFFF
_CLOSE_S_MAX: Final = 5.0
_IGNORED_BYTES_MAX: Final = 64 << 10
_MESSAGE_BYTES_MAX: Final = 32 << 20
"""As in Kubernetes, whose Python client sends all that it writes to stdin as one message."""
_FRAGMENT_BYTES_MIN: Final = 256 << 10
"""A larger frame is unmasked while it arrives. At once, that would block the event loop."""
_REASON_BYTES_MAX: Final = 123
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
        self._is_closing = False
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
        digest = hashlib.sha1(headers[_KEY] + _GUID, usedforsecurity=False).digest()
        socket = cls(scope, send, receiver)
        fields = [
            (b"upgrade", b"websocket"),
            (b"connection", b"Upgrade"),
            (b"sec-websocket-accept", base64.b64encode(digest)),
            STREAMED,
            *([(_PROTOCOL, protocol)] if protocol else ()),
        ]
        start = {"type": "http.response.start", "status": _SWITCHING_PROTOCOLS, "headers": fields}
        await send(start)
        return socket

    async def send_text(self, text: str) -> None:
        """Send a text message."""
        await self._write_frame(_encode_frame(_TEXT, text.encode()))

    async def send_lines(self, lines: bytes) -> None:
        """Send each line of UTF-8 text as a text message, all with one write."""
        frames = [_encode_frame(_TEXT, line) for line in lines.splitlines(keepends=True)]
        await self._write_frame(b"".join(frames))

    async def send_bytes(self, content: bytes) -> None:
        """Send a binary message."""
        await self._write_frame(_encode_frame(_BINARY, content))

    async def ping(self) -> None:
        """Send a ping, so that proxies and the client keep the connection open."""
        await self._write_frame(_encode_frame(_PING, b""))

    async def pong(self) -> None:
        """Send an unsolicited pong: a heartbeat without a response (RFC 6455, 5.5.3)."""
        await self._write_frame(_encode_frame(_PONG, b""))

    async def close(self, code: int, reason: str = "", *, wait_s_max: float | None = None) -> None:
        """Close the connection, and wait for the client to do the same, by default a moment."""
        encoded = reason.encode()[:_REASON_BYTES_MAX].decode(errors="ignore").encode()
        self._is_closing = True
        await self._write_frame(_encode_frame(_CLOSE, code.to_bytes(2, "big") + encoded))
        await asyncio.wait({self._reader}, timeout=wait_s_max or _CLOSE_S_MAX)
        self._reader.cancel()
        abort_connection(self._scope)

    async def wait_until_closed(self) -> None:
        """Wait until the client has closed the connection, or it is lost."""
        await asyncio.wait({self._reader})

    async def _write_frame(self, content: bytes) -> None:
        await self._send({"type": "http.response.body", "body": content, "more_body": True})

    async def _read_frames(self) -> None:
        """Handle frames until the client closes the connection or violates the protocol."""
        with contextlib.suppress(DecubeError):
            await self._handle_frames()
            if not self._is_closing:
                await self._write_frame(_encode_frame(_CLOSE, NORMAL.to_bytes(2, "big")))
        abort_connection(self._scope)

    async def _handle_frames(self) -> None:
        content, message = bytearray(), bytearray()
        bytes_max = _IGNORED_BYTES_MAX if self._receiver is None else _MESSAGE_BYTES_MAX
        while data := await self._received.get():
            content += data
            for frame in _pop_frames(content):
                if frame.opcode == _PING:
                    await self._write_frame(_encode_frame(_PONG, frame.payload))
                elif frame.opcode == _CLOSE:
                    return
                elif frame.opcode != _PONG and self._receiver is not None:
                    message += frame.payload
                    if frame.is_final:
                        await self._receiver(bytes(message))
                        message.clear()
            hold_memory(self._scope, len(content) + len(message))
            if len(content) + len(message) > bytes_max:
                return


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


class _WebSocketFrame(NamedTuple):
    opcode: int
    payload: bytes
    is_final: bool = True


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


def _encode_frame(opcode: int, payload: bytes) -> bytes:
    size = len(payload)
    if size <= _SHORT_MAX:
        length = bytes([size])
    elif size <= _TWO_BYTES_MAX:
        length = bytes([_TWO_BYTES]) + size.to_bytes(2, "big")
    else:
        length = bytes([_EIGHT_BYTES]) + size.to_bytes(8, "big")
    return bytes([_FINAL | opcode]) + length + payload


@cache
def _xor_table(key: int) -> bytes:
    return bytes(byte ^ key for byte in range(256))


def _unmask(payload: bytearray, mask: bytearray) -> bytes:
    """Apply a frame's mask. Four strided translations are faster than an XOR of integers."""
    for index, key in enumerate(mask):
        payload[index::4] = payload[index::4].translate(_xor_table(key))
    return bytes(payload)


def _pop_frames(content: bytearray) -> Iterator[_WebSocketFrame]:
    """Remove and yield the frames at the start of a buffer, a large one as several fragments."""
    while len(content) > 1:
        size, start = content[1] & ~_MASKED, 2
        if size >= _TWO_BYTES:
            start = 4 if size == _TWO_BYTES else 10
            size = int.from_bytes(content[2:start], "big")
        if not content[1] & _MASKED:
            yield _WebSocketFrame(_CLOSE, b"")  # a client must mask what it sends
            return
        first, mask, start = content[0], content[start : start + 4], start + 4
        received = len(content) - start
        if received < size and (received < _FRAGMENT_BYTES_MIN or first & _CONTROL):
            return
        taken = size if received >= size else received // 4 * 4  # The rest has the same mask.
        payload = _unmask(content[start : start + taken], mask)
        del content[: start + taken]
        if rest := size - taken:
            content[:0] = bytes([first, _MASKED | _EIGHT_BYTES]) + rest.to_bytes(8) + mask
        yield _WebSocketFrame(first & 0x0F, payload, bool(first & _FINAL) and not rest)


def check_origin(origin: bytes | None, host: bytes, cors: Cors) -> None:
    """Raise `Denied` unless `Origin` is this server or allowed by CORS."""
    if origin is None or cors.allows(origin):
        return
    url = origin.decode("latin-1")
    if urlsplit(url).netloc.lower() != host.decode("latin-1").lower():
        raise Denied(
            f"web pages may not open this: origin {quoted(url)} is not in api.rest.cors_origins"
        )
