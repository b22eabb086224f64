"""A WebSocket client that shows each frame."""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from tests.support.network.http1 import Connection
from tests.support.waiting import WAIT_S_MAX

from decube.client.tls import insecure_tls_context

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
KEY, ACCEPT = "dGhlIHNhbXBsZSBub25jZQ==", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
"""The example of RFC 6455, 1.3."""


class Frame(NamedTuple):
    opcode: int
    payload: bytes


class WebSocketClient:
    """The frames of an open connection."""

    def __init__(self, connection: Connection, protocol: str = "") -> None:
        self.protocol = protocol
        self._connection = connection

    async def read(self) -> Frame:
        """Read a frame."""
        reader = self._connection.reader
        first, size = await reader.readexactly(2)
        assert first & 0x80, "the server sends whole messages"
        if size > 125:
            size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8), "big")
        return Frame(first & 0x0F, await reader.readexactly(size))

    async def send(self, opcode: int, payload: bytes = b"", *, is_final: bool = True) -> None:
        """Send a short frame."""
        mask = os.urandom(4)
        masked = bytes(byte ^ mask[at % 4] for at, byte in enumerate(payload))
        head = bytes([is_final << 7 | opcode, 0x80 | len(payload)])
        await self._connection.send(head + mask + masked)


def handshake(path: str, host: str, **headers: str) -> bytes:
    """Return the request that opens a WebSocket."""
    fields = {
        "Host": host,
        "Connection": "keep-alive, Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": KEY,
        **headers,
    }
    lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    return f"GET {path} HTTP/1.1\r\n{lines}\r\n".encode()


@asynccontextmanager
async def websocket_to(url: str, **headers: str) -> AsyncIterator[WebSocketClient]:
    """Open a WebSocket to an `http` or `https` URL, without verifying a certificate."""
    parts = urlsplit(url)
    tls = insecure_tls_context() if parts.scheme == "https" else None
    connection = Connection(*await asyncio.open_connection(parts.hostname, parts.port, ssl=tls))
    try:
        await connection.send(handshake(f"{parts.path}?{parts.query}", parts.netloc, **headers))
        status, fields, body = await connection.response()
        assert (status, fields.get("sec-websocket-accept")) == (101, ACCEPT), body
        async with asyncio.timeout(WAIT_S_MAX):
            yield WebSocketClient(connection, fields.get("sec-websocket-protocol", ""))
    finally:
        connection.writer.transport.abort()
