"""A connection reads every framing of a response, and is pooled only if it can take another."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import pytest

from decube.client.destination import Destination
from decube.client.http_connection import ConnectionPool, connect
from decube.kit.clock import ManualClock
from decube.kit.http.messages import MalformedMessage

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.http.async_connections import Connection

OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"content-length: 3\r\n\r\nabc"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
CHUNKS = b"2;x=y\r\na\n\r\n1\r\nc\r\n0\r\ntrailer: 1\r\n\r\n"


@asynccontextmanager
async def responded(
    response: bytes, method: bytes = b"GET"
) -> AsyncIterator[tuple[Connection, socket.socket]]:
    """Yield a connection that has read the head of a response, and the server's socket."""
    client, server = socket.socketpair()
    with client, server:
        async with asyncio.timeout(30):
            connection = await connect(Destination("", "", None, "", None, None), client)
            with closing(connection):
                server.sendall(response)
                await connection.send(method + b" / HTTP/1.1\r\n\r\n")
                server.recv(100)
                yield connection, server
            await connection.closed.wait()


@pytest.mark.parametrize(
    ("method", "response", "expected"),
    [
        (b"GET", OK + SIZED, ([b"abc"], True)),
        (b"GET", CHUNKED + CHUNKS, ([b"a\nc"], True)),
        (b"GET", b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + SIZED, ([b"abc"], True)),
        (b"GET", b"HTTP/1.1 304 Not Modified\r\n\r\n", ([], True)),
        (b"GET", OK + SIZED + OK + SIZED, ([b"abc"], False)),
        (b"HEAD", CHUNKED, ([], True)),
        (b"GET", OK + b"Connection: Close\r\n" + SIZED, ([b"abc"], False)),
        (b"GET", b"HTTP/1.0 200 OK\r\n" + SIZED, ([b"abc"], False)),
    ],
)
async def test_the_head_decides_body_and_reuse(
    method: bytes, response: bytes, expected: tuple[list[bytes], bool]
) -> None:
    async with responded(response, method) as (connection, _):
        assert ([data async for data in connection.chunks()], connection.is_reusable) == expected


async def test_chunks_may_be_split_anywhere_but_not_truncated() -> None:
    for size in range(len(CHUNKS)):
        async with responded(CHUNKED + CHUNKS[:size]) as (connection, server):
            server.sendall(CHUNKS[size:])
            assert await connection.read_body() == b"a\nc"
        async with responded(CHUNKED + CHUNKS[:size]) as (connection, server):
            server.close()
            with pytest.raises(EOFError):
                await connection.read_body()


@pytest.mark.parametrize("response", [OK + SIZED, CHUNKED + CHUNKS, OK + b"\r\nabc"])
async def test_a_reset_fails_only_a_body_without_framing(response: bytes) -> None:
    async with responded(response) as (connection, server):
        await connection.write(b"unread, so that closing resets the connection")
        server.close()
        await connection.closed.wait()
        if connection.headers:
            assert (await connection.read_body()).endswith(b"c")
        else:
            with pytest.raises(ConnectionResetError):
                await connection.read_body()


@pytest.mark.parametrize(
    "headers", [b"content-length: -1\r\n\r\n", b"content-length: 2\r\n" + SIZED]
)
async def test_an_invalid_length_is_rejected(headers: bytes) -> None:
    with pytest.raises(MalformedMessage):
        async with responded(OK + headers):
            pass


async def test_a_chunk_without_a_size_is_rejected() -> None:
    async with responded(CHUNKED + b"-1\r\n") as (connection, _):
        with pytest.raises(MalformedMessage):
            await connection.read_body()
        assert not connection.is_reusable


async def test_an_upgrade_keeps_the_bytes_after_the_head() -> None:
    async with responded(b"HTTP/1.1 101 Switching Protocols\r\n\r\nabc") as (connection, server):
        server.shutdown(socket.SHUT_WR)
        assert await connection.read_body() == b"abc"
        await connection.write(b"d")
        assert (server.recv(1), connection.is_reusable) == (b"d", False)


async def test_a_response_without_a_request_closes_the_connection() -> None:
    async with responded(OK + SIZED) as (connection, server):
        await connection.read_body()
        server.sendall(OK + SIZED)
        await connection.closed.wait()


async def test_the_pool_keeps_a_connection_for_its_peer_until_it_is_old() -> None:
    clock = ManualClock()
    pool = ConnectionPool(1, clock)
    async with responded(OK + SIZED) as (connection, _):
        await connection.read_body()
        pool.release(connection, "a")
        pool.close_idle_connections(5)
        assert [pool.take(key) for key in "baa"] == [None, connection, None]
        pool.release(connection, "a")
        await clock.advance(5)
        pool.close_idle_connections(5)
        assert not connection.is_open
