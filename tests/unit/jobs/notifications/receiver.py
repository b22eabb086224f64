"""A receiver of webhooks on loopback."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ACCEPTED = b"HTTP/1.1 204 No Content\r\n\r\n"


@asynccontextmanager
async def receiver(response: bytes) -> AsyncIterator[tuple[str, list[bytes]]]:
    """Listen on loopback; yield the URL and the received requests. b"" sends no response."""
    received: list[bytes] = []
    ended = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A client with a short timeout can leave, and end its test, before this has its request.
        with closing(writer), suppress(ConnectionError, EOFError):
            head = await reader.readuntil(b"\r\n\r\n")
            length = int(head.lower().partition(b"content-length: ")[2].split(b"\r\n")[0])
            received.append(head + await reader.readexactly(length))
            writer.write(response)
            if not response:
                await reader.read()
            writer.close()
            await writer.wait_closed()
        ended.set()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        yield f"http://127.0.0.1:{port}/hook?x=1", received
        if received:
            await ended.wait()
