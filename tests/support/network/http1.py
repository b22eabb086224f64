"""HTTP/1.1 as bytes, for requests that client libraries do not send."""

from __future__ import annotations

import asyncio
import contextlib
import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.api import RestApi


class Connection:
    """A connection on which a test writes bytes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def send(self, data: bytes) -> None:
        self.writer.write(data)
        await self.writer.drain()

    async def response(self) -> tuple[int, dict[str, str], bytes]:
        """Read a response that has a length or no body."""
        async with asyncio.timeout(WAIT_S_MAX):
            head = (await self.reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
            headers = dict(line.split(": ", 1) for line in head[1:] if line)
            body = await self.reader.readexactly(int(headers.get("content-length", 0)))
            return int(head[0].split()[1]), headers, body

    async def rest(self) -> bytes:
        """Read until the server closes the connection."""
        async with asyncio.timeout(WAIT_S_MAX):
            return await self.reader.read()

    async def error(self) -> tuple[int, dict[str, Any]]:
        status, _, body = await self.response()
        error: dict[str, Any] = json.loads(body)["error"]
        return status, error

    async def is_closed(self) -> bool:
        """Wait until the server closes the connection, and drop the rest of its data."""
        async with asyncio.timeout(WAIT_S_MAX):
            try:
                while await self.reader.read(65_536):
                    pass
            except ConnectionError:
                pass
        return True


@asynccontextmanager
async def connected(api: RestApi) -> AsyncIterator[Connection]:
    """Connect to a server."""
    reader, writer = await asyncio.open_connection(api.address.host, api.address.port)
    try:
        yield Connection(reader, writer)
    finally:
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()
