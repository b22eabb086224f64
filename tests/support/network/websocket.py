"""A WebSocket client that shows each frame."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tests.support.network.http1 import Connection

TEXT, CLOSE, PING, PONG = 1, 8, 9, 10
KEY, ACCEPT = "dGhlIHNhbXBsZSBub25jZQ==", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
"""The example of RFC 6455, 1.3."""


class Frame(NamedTuple):
    opcode: int
    payload: bytes


class WebSocketClient:
    """The frames of an open connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def read(self) -> Frame:
        """Read a frame."""
        reader = self._connection.reader
        first, size = await reader.readexactly(2)
        assert first & 0x80, "the server sends whole messages"
        if size > 125:
            size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8), "big")
        return Frame(first & 0x0F, await reader.readexactly(size))

    async def send(self, opcode: int, payload: bytes = b"") -> None:
        """Send a short frame."""
        mask = os.urandom(4)
        masked = bytes(byte ^ mask[at % 4] for at, byte in enumerate(payload))
        await self._connection.send(bytes([0x80 | opcode, 0x80 | len(payload)]) + mask + masked)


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
