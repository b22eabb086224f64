"""A connection that has switched protocols, and whose client reads nothing for a while."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.api import ANY_PORT, WAIT_S_MAX

from decube.kit.tasks import wait_at_most
from decube.serving.rest.transport.connection import (
    abort_connection,
    allow_pause,
)
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.serving.rest.asgi import Scope, Send

TIMEOUT_S = 0.3
CONTENT = bytes(32 << 20)
"""More than the buffers of the sockets hold."""


@asynccontextmanager
async def tunnel(
    send_s_max: float, *, status: int = 101, pause_s: int = 0, content: bytes = CONTENT
) -> AsyncIterator[tuple[HttpListener, asyncio.StreamReader, asyncio.StreamWriter]]:
    """Connect to an application that sends `content` for at most some time, and then aborts."""

    async def application(scope: Scope, _: object, send: Send) -> None:
        allow_pause(scope, pause_s)
        await send({"type": "http.response.start", "status": status, "headers": []})
        for part in (content, b""):  # The second waits for room.
            message = {"type": "http.response.body", "body": part, "more_body": True}
            await wait_at_most(send(message), send_s_max)
        abort_connection(scope)

    limits = ConnectionLimits(TIMEOUT_S, 1 << 14, 10, ())
    listener = HttpListener(application, ListenerOptions(listen=ANY_PORT, limits=limits))
    address = await listener.start()
    reader, writer = await asyncio.open_connection(address.host, address.port)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    try:
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: a\r\n\r\n")
        async with asyncio.timeout(WAIT_S_MAX):
            await reader.readuntil(b"\r\n\r\n")
            yield listener, reader, writer
    finally:
        writer.transport.abort()
        await listener.stop(0)


async def test_a_tunnel_outlasts_a_pause_of_its_reader() -> None:
    """`kubectl exec -i` ended if its command read no input for a minute."""
    async with tunnel(WAIT_S_MAX) as (_, reader, _):
        await asyncio.sleep(3 * TIMEOUT_S)
        await reader.readexactly(len(CONTENT))


async def test_an_aborted_tunnel_does_not_wait_for_its_reader() -> None:
    async with tunnel(TIMEOUT_S) as (listener, *_):
        while listener.connections:  # noqa: ASYNC110 - the core has no event for this
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("status", [101, 200])
async def test_the_end_of_a_response_waits_for_an_allowed_pause(status: int) -> None:
    async with tunnel(0.1, status=status, pause_s=600) as (_, reader, _):
        await asyncio.sleep(3 * TIMEOUT_S)
        await reader.readexactly(len(CONTENT))


async def test_a_late_ping_does_not_discard_the_end_of_a_tunnel() -> None:
    """The server's kernel had the rest of the output, and answered the ping with a reset."""
    content = bytes(1 << 20)
    async with tunnel(WAIT_S_MAX, pause_s=600, content=content) as (_, reader, writer):
        await asyncio.sleep(1.5)
        writer.write(b"ping")
        assert len(await reader.read()) == len(content)


async def test_a_finished_tunnel_does_not_delay_the_shutdown() -> None:
    async with tunnel(WAIT_S_MAX, pause_s=600, content=b"all") as (listener, reader, _):
        assert await reader.read() == b"all"
        await listener.stop(2 * WAIT_S_MAX)
        assert not listener.connections
