"""A connection that has switched protocols, and whose client reads nothing for a while."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from tests.support.api import ANY_PORT, WAIT_S_MAX

from decube.kit.tasks import wait_at_most
from decube.serving.rest.transport.connection import abort_connection, take_over_connection
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.serving.rest.asgi import Scope, Send

TIMEOUT_S = 0.3
CONTENT = bytes(32 << 20)
"""More than the buffers of the sockets hold."""


@asynccontextmanager
async def tunnel(send_s_max: float) -> AsyncIterator[tuple[HttpListener, asyncio.StreamReader]]:
    """Connect to an application that sends `CONTENT` for at most some time, and then aborts."""

    async def application(scope: Scope, _: object, send: Send) -> None:
        take_over_connection(scope)
        await send({"type": "http.response.start", "status": 101, "headers": []})
        for part in (CONTENT, b""):  # The second waits for room.
            message = {"type": "http.response.body", "body": part, "more_body": True}
            await wait_at_most(send(message), send_s_max)
        abort_connection(scope)

    limits = ConnectionLimits(TIMEOUT_S, 1 << 14, 10, ())
    listener = HttpListener(application, ListenerOptions(listen=ANY_PORT, limits=limits))
    address = await listener.start()
    reader, writer = await asyncio.open_connection(address.host, address.port)
    try:
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: a\r\n\r\n")
        async with asyncio.timeout(WAIT_S_MAX):
            await reader.readuntil(b"\r\n\r\n")
            yield listener, reader
    finally:
        writer.transport.abort()
        await listener.stop(0)


async def test_a_tunnel_outlasts_a_pause_of_its_reader() -> None:
    """`kubectl exec -i` ended if its command read no input for a minute."""
    async with tunnel(WAIT_S_MAX) as (_, reader):
        await asyncio.sleep(3 * TIMEOUT_S)
        await reader.readexactly(len(CONTENT))


async def test_an_aborted_tunnel_does_not_wait_for_its_reader() -> None:
    async with tunnel(TIMEOUT_S) as (listener, _):
        while listener.connections:  # noqa: ASYNC110 - the core has no event for this
            await asyncio.sleep(0.01)
