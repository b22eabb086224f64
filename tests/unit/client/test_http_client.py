"""Which connections the HTTP client uses."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress

import pytest

from decube.client.destination import Destination
from decube.client.http_client import HttpClient, Request

CLOSES, HANGS = 0, -1


@pytest.mark.parametrize(
    ("second_status", "connection"), [(200, b"1"), (401, b"2"), (CLOSES, b"2"), (HANGS, b"2")]
)
async def test_a_stream_takes_an_idle_connection_if_that_still_works(
    second_status: int, connection: bytes
) -> None:
    handlers: list[asyncio.Task[object] | None] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.current_task())
        with closing(writer), suppress(OSError, EOFError):
            for status in (200, second_status):
                await reader.readuntil(b"\r\n\r\n")
                if status == HANGS:
                    await reader.read()
                elif status != CLOSES:
                    response = b"HTTP/1.1 %d \r\ncontent-length: 1\r\n\r\n%d"
                    writer.write(response % (status, len(handlers)))

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        port, request = server.sockets[0].getsockname()[1], Request("GET", "/")
        http = HttpClient(
            Destination("the server", "127.0.0.1", port, "", None, None, connect_timeout_s=3)
        )
        await http.send(request, token="", timeout_s=10)
        async with http.stream_bytes(request, token="", idle_timeout_s=10) as (response, chunks):
            assert (response.status, await anext(chunks)) == (200, connection)
        await asyncio.gather(*filter(None, handlers))
