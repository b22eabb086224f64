"""A proxy that serves an API below a path prefix, as many companies do with one host name."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.net.addresses import Address

PREFIX = "/tools/decube"
_PIECE_BYTES = 1 << 16


@asynccontextmanager
async def prefix_proxy(target: Address) -> AsyncIterator[str]:
    """Forward requests below `PREFIX` to a server; yield the URL. Other paths get a 404."""
    running: set[asyncio.Task[None]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            await _forward(target, reader, writer)

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(serve(reader, writer))
        running.add(task)
        task.add_done_callback(running.discard)

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    async with server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}{PREFIX}/"
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


async def _forward(
    target: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Pass on one request, and its response as it arrives: some do not end."""
    request, *fields = (await reader.readuntil(b"\r\n\r\n")).split(b"\r\n")
    method, path, version = request.split(b" ")
    if not path.startswith(PREFIX.encode() + b"/"):
        writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        return
    is_upgrade = any(field.lower().startswith(b"upgrade:") for field in fields)
    upstream, requests = await asyncio.open_connection(target.host, target.port)
    with closing(requests):
        kept = [field for field in fields if field and not field.startswith(b"Connection")]
        line = b" ".join((method, path.removeprefix(PREFIX.encode()), version))
        connection = b"Connection: upgrade" if is_upgrade else b"Connection: close"
        requests.write(b"\r\n".join([line, connection, *kept, b"", b""]))
        if is_upgrade:
            async with asyncio.TaskGroup() as both:
                both.create_task(_copy(reader, requests))
                both.create_task(_copy(upstream, writer))
            return
        length = [each.split()[1] for each in kept if each.startswith(b"Content-Length")]
        requests.write(await reader.readexactly(int(length[0]) if length else 0))
        await _copy(upstream, writer)


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    """Pass on what arrives, until its sender closes."""
    while piece := await source.read(_PIECE_BYTES):
        target.write(piece)
        await target.drain()
    if target.can_write_eof():
        target.write_eof()
