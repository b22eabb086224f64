"""The small HTTP server keeps to the protocol, whatever a client sends."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

from decube.kit.errors import Conflict, Unavailable
from decube.kit.http.server import API_LIMITS, HttpServer, Response, json_response

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.kit.http.server import Handler, JsonLines, Request, ServerLimits

    Connect = Callable[[str, str], Awaitable[asyncio.StreamReader]]

HEAD = "Host: a\r\n"


async def handle(request: Request) -> Response | JsonLines:
    """Return the response that the path selects."""
    match request.path:
        case "/conflict":
            raise Conflict("no", hint="yes")
        case "/away":
            raise Unavailable("later", retry_after_s=1.5)
        case "/defect":
            raise ZeroDivisionError
        case "/lines":
            return lines()
    return json_response([request.method, request.path, dict(request.query), len(request.body)])


async def lines() -> JsonLines:
    yield b"1"
    yield b"2"


@asynccontextmanager
async def connected() -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    http = HttpServer(handle)
    server = await asyncio.start_server(http.serve, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    try:
        yield reader, writer
    finally:
        writer.close()
        http.close()
        server.close()


async def exchange(text: str) -> str:
    """Send a text and return everything that the server sends until it closes."""
    async with asyncio.timeout(30), connected() as (reader, writer):
        writer.write(text.encode())
        await writer.drain()
        return (await reader.read()).decode()


async def test_requests_of_one_connection_are_handled_in_turn() -> None:
    first = f"GET /a?x=1 HTTP/1.1\r\n{HEAD}\r\n"
    second = f"POST /b HTTP/1.1\r\n{HEAD}Content-Length: 3\r\nConnection: close\r\n\r\nabc"
    response = await exchange(first + second)
    assert response.count("HTTP/1.1 200 OK") == 2
    assert response.index('["GET","/a",{"x":"1"},0]') < response.index('["POST","/b",{},3]')


async def test_a_request_can_arrive_in_pieces() -> None:
    async with asyncio.timeout(30), connected() as (reader, writer):
        text = f"POST /b HTTP/1.1\r\n{HEAD}Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n"
        for byte in f"{text}3\r\nabc\r\n0\r\n\r\n".encode():
            writer.write(bytes([byte]))
            await writer.drain()
        assert '["POST","/b",{},3]' in (await reader.read()).decode()


async def test_head_has_the_length_and_no_body() -> None:
    response = await exchange(f"HEAD /a HTTP/1.1\r\n{HEAD}Connection: close\r\n\r\n")
    assert "Content-Length: 19\r\n" in response
    assert response.endswith("\r\n\r\n")


@pytest.mark.parametrize(
    ("path", "status", "text"),
    [
        ("/conflict", "409 Conflict", '"code":"conflict","message":"no","details":{"hint":"yes"}'),
        ("/away", "503 Service Unavailable", "Retry-After: 2"),
        ("/defect", "500 Internal Server Error", "ZeroDivisionError"),
    ],
)
async def test_errors_have_the_form_of_all_apis(path: str, status: str, text: str) -> None:
    response = await exchange(f"GET {path} HTTP/1.1\r\n{HEAD}Connection: close\r\n\r\n")
    assert response.startswith(f"HTTP/1.1 {status}\r\n")
    assert text in response


async def test_lines_end_with_the_connection() -> None:
    response = await exchange(f"POST /lines HTTP/1.1\r\n{HEAD}\r\n")
    assert response.endswith("\r\n\r\n1\n2\n")


@pytest.mark.parametrize(
    "text",
    [
        "no request\r\n\r\n",
        f"GET / HTTP/1.1\r\nHost: {'a' * API_LIMITS.request_bytes_max}\r\n\r\n",
        f"POST / HTTP/1.1\r\n{HEAD}Content-Length: x\r\n\r\n",
    ],
)
async def test_other_input_is_rejected(text: str) -> None:
    response = await exchange(text)
    assert response.startswith("HTTP/1.1 400 Bad Request\r\n")
    assert '"code":"invalid"' in response


async def test_an_upgrade_to_http_2_is_ignored() -> None:
    """As of `curl --http2`, which then continues with HTTP/1.1."""
    upgrade = "Connection: Upgrade\r\nUpgrade: h2c\r\n"
    assert '["GET","/a",{},0]' in await exchange(f"GET /a HTTP/1.1\r\n{HEAD}{upgrade}\r\n")


@asynccontextmanager
async def serving(limits: ServerLimits, handler: Handler = handle) -> AsyncIterator[Connect]:
    """Yield a function that connects from an address, and sends a text."""
    http = HttpServer(handler, limits)
    server = await asyncio.start_server(http.serve, "127.0.0.1", 0)
    writers: list[asyncio.StreamWriter] = []

    async def connect(address: str, text: str) -> asyncio.StreamReader:
        target = server.sockets[0].getsockname()
        reader, writer = await asyncio.open_connection(*target, local_addr=(address, 0))
        writers.append(writer)
        writer.write(text.encode())
        return reader

    try:
        async with asyncio.timeout(30):
            yield connect
    finally:
        for writer in writers:
            writer.transport.abort()
        http.close()
        server.close()


async def test_idle_clients_of_one_address_give_way_to_others() -> None:
    """They could take all connections."""
    request = f"GET /a HTTP/1.1\r\n{HEAD}Connection: close\r\n\r\n"
    async with serving(API_LIMITS._replace(connections_max=3)) as connect:
        other = await connect("127.0.0.2", "")
        oldest, *newer = [await connect("127.0.0.1", "") for _ in range(3)]
        assert await oldest.read() == b""
        assert b" 200 " in await (await connect("127.0.0.1", request)).read()
        assert not other.at_eof()
        assert not newer[-1].at_eof()


async def test_a_running_request_is_not_evicted() -> None:
    started, released = asyncio.Event(), asyncio.Event()

    async def wait(_: Request) -> Response:
        started.set()
        await released.wait()
        return Response()

    async with serving(API_LIMITS._replace(connections_max=1), wait) as connect:
        running = await connect("127.0.0.1", f"GET / HTTP/1.1\r\n{HEAD}\r\n")
        await started.wait()
        assert await (await connect("127.0.0.1", "")).read() == b""
        released.set()
        assert b" 200 " in await running.readline()


async def test_a_response_that_is_not_read_is_given_up() -> None:
    """Its connection stayed for ever."""
    ended = asyncio.Event()

    async def endless() -> JsonLines:
        try:
            while True:
                yield bytes(1 << 20)
        finally:
            ended.set()

    async def respond(_: Request) -> JsonLines:
        return endless()

    async with serving(API_LIMITS._replace(read_timeout_s=1.0), respond) as connect:
        await connect("127.0.0.1", f"GET / HTTP/1.1\r\n{HEAD}\r\n")
        await ended.wait()
