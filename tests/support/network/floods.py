"""Clients that open many connections, send what makes a server hold memory, and read nothing."""

from __future__ import annotations

import gzip
import socket
import ssl
from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple

from tests.support.network.http2 import END_HEADERS, END_STREAM, HELLO, Kind, field, frame, message

_CONNECT_S: Final = 30.0
_FRAME_BYTES: Final = 16 << 10
_STREAMS: Final = range(1, 500, 2)
_NO_WINDOW: Final = frame(Kind.SETTINGS, payload=b"\0\x04\0\0\0\0")
_GRPC: Final = field(b"content-type", b"application/grpc")
_HEALTH: Final = b"/grpc.health.v1.Health"


class Flood(NamedTuple):
    """What each connection sends: with `h2` or `http/1.1` after a handshake, with "" at once."""

    protocol: str
    sent: bytes


def _head(method: bytes, path: bytes, *more: bytes) -> bytes:
    fields = {b":method": method, b":scheme": b"https", b":path": path, b":authority": b"localhost"}
    return b"".join((*(field(*pair) for pair in fields.items()), *more))


def _streams(head: bytes, body: bytes = b"", *, is_complete: bool, count: int = 250) -> Flood:
    """Return requests whose responses have no window."""
    pieces = [body[at : at + _FRAME_BYTES] for at in range(0, len(body), _FRAME_BYTES)]
    frames = [HELLO, _NO_WINDOW]
    for stream in _STREAMS[:count]:
        frames.append(frame(Kind.HEADERS, END_HEADERS, stream, head))
        frames += [frame(Kind.DATA, 0, stream, piece) for piece in pieces]
        frames += [frame(Kind.DATA, END_STREAM, stream)] if is_complete else []
    return Flood("h2", b"".join(frames))


def unfinished_body(path: str, size: int, authorization: str = "") -> Flood:
    """Return a POST of HTTP/1.1 that lacks its last byte."""
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    head += f"Authorization: {authorization}\r\n" if authorization else ""
    return Flood("http/1.1", f"{head}Content-Length: {size + 1}\r\n\r\n".encode() + b" " * size)


def unfinished_messages(path: bytes) -> Flood:
    """Return gRPC calls whose messages are cut off."""
    begun = message(bytes(100_000), length=1_000_000)
    return _streams(_head(b"POST", path, _GRPC), begun, is_complete=False, count=8)


def unread_responses(path: bytes) -> Flood:
    """Return GETs of HTTP/2."""
    return _streams(_head(b"GET", path), is_complete=True, count=20)


SILENCE: Final = Flood("", b"")
HANDSHAKE: Final = Flood(
    "", b"\x16\3\1\x40\0\1\0\xff\0" + bytes(16_380) + (b"\x16\3\1\x40\0" + bytes(16_384)) * 2
)
"""Three quarters of a ClientHello of the largest size."""
HEAD: Final = Flood("http/1.1", b"GET / HTTP/1.1\r\nHost: localhost\r\nLong: " + b"x" * 30_000)
CONTINUATIONS: Final = Flood(
    "h2",
    HELLO
    + frame(Kind.HEADERS, 0, 1, _head(b"GET", b"/"))
    + frame(Kind.CONTINUATION, 0, 1, field(b"long", b"x" * 16_000)) * 7,
)
REFERENCES: Final = _streams(
    _head(b"POST", b"/", b"\x40\x01a\x01b" + b"\xbe" * 900), is_complete=False, count=50
)
"""Each byte on the wire is a header in memory."""
HEALTH_WATCHES: Final = _streams(
    _head(b"POST", _HEALTH + b"/Watch", _GRPC), message(b""), is_complete=True
)
COMPRESSED: Final = _streams(
    _head(b"POST", _HEALTH + b"/Watch", _GRPC, field(b"grpc-encoding", b"gzip")),
    message(gzip.compress(b"\x0a\xc0\x84\x3d" + b"x" * 1_000_000), compressed=1),
    is_complete=True,
    count=20,
)
"""Watches of a service whose name has a megabyte."""


class Flooder:
    """Keeps the newest connections of floods open until `close`."""

    def __init__(
        self,
        *,
        has_tls: bool,
        connections_max: int = 1_000,
        unread_s: float = 0.02,
        source: str = "127.0.0.1",
    ) -> None:
        """Stop sending on a connection once the server has read nothing for `unread_s`."""
        self._unread_s = unread_s
        self._source = source
        self._has_tls = has_tls
        self._connections_max = connections_max
        self._open: deque[socket.socket] = deque()

    def send(self, port: int, flood: Flood, connections: int) -> None:
        """Open connections to a port of this machine. The server may close them at any time."""
        context = tls_context(flood.protocol) if self._has_tls and flood.protocol else None
        for _ in range(connections):
            connection = socket.create_connection(
                ("127.0.0.1", port), _CONNECT_S, (self._source, 0)
            )
            with suppress(OSError):
                connection = context.wrap_socket(connection) if context else connection
                connection.settimeout(self._unread_s)
                unsent = memoryview(flood.sent)
                while unsent:
                    unsent = unsent[connection.send(unsent[:_FRAME_BYTES]) :]
            self._open.append(connection)
            if len(self._open) > self._connections_max:
                self._open.popleft().close()

    def close(self) -> None:
        """Close all connections."""
        while self._open:
            self._open.pop().close()


def tls_context(protocol: str) -> ssl.SSLContext:
    """Return the context of a client that offers one protocol, and trusts any server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context
