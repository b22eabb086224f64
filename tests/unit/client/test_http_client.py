"""Which connections the HTTP client uses."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from itertools import count
from typing import TYPE_CHECKING

import pytest

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.http_client import HttpClient, Request
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

GET = Request("GET", "/")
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


@asynccontextmanager
async def numbering_server(status: int = 200) -> AsyncIterator[ServerAddress]:
    """Respond with the number of the connection."""
    numbers, handlers = count(1), list[asyncio.Task[object] | None]()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append(asyncio.current_task())
        response = b"HTTP/1.1 %d \r\ncontent-length: 1\r\n\r\n%d" % (status, next(numbers))
        with closing(writer), suppress(OSError, EOFError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(response)

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        yield ServerAddress(*server.sockets[0].getsockname())
        await asyncio.gather(*filter(None, handlers))


async def test_the_connections_of_a_burst_are_closed_when_one_is_enough() -> None:
    async def connections_of(requests: int) -> list[bytes]:
        sent = (http.send(GET, token="", timeout_s=10) for _ in range(requests))
        return sorted(response.body for response in await asyncio.gather(*sent))

    clock = ManualClock()
    async with numbering_server() as server:
        http = HttpClient(Destination("the server", *server, "", None, None), clock=clock)
        with closing(http):
            assert await connections_of(3) == await connections_of(3) == [b"1", b"2", b"3"]
            await clock.advance(10)
            (kept,) = await connections_of(1)
            assert await connections_of(2) == [kept, b"4"]


async def test_a_request_to_one_server_borrows_a_connection_and_never_fails_over() -> None:
    async with numbering_server() as current, numbering_server(503) as other:
        servers = FailoverList([current, other])
        http = HttpClient(Destination("the servers", "", None, "", None, None, failover=servers))
        with closing(http):
            await http.send(GET, token="", timeout_s=10)
            responses = [
                await http.send_to(server, GET, token="", timeout_s=10)
                for server in (other, current, other, current)
            ]
    assert [each[:2] for each in responses] == [(503, b"1"), (200, b"1"), (503, b"2"), (200, b"1")]
    assert servers.all() == (current, other)


async def test_a_request_to_another_server_leaves_the_only_connection_open() -> None:
    clock = ManualClock()
    async with numbering_server() as current, numbering_server() as other:
        servers = FailoverList([current, other])
        destination = Destination("the servers", "", None, "", None, None, failover=servers)
        with closing(HttpClient(destination, clock=clock)) as http:
            await http.send(GET, token="", timeout_s=10)
            await clock.advance(9)
            await http.send_to(other, GET, token="", timeout_s=10)
            assert (await http.send(GET, token="", timeout_s=10)).body == b"1"
