"""Clients that close their sending side after the request, as `printf ... | nc` does."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING

import pytest
from tests.integration.rest.test_connections import GET_HEALTH, POST_PODS, wait_until_connections
from tests.integration.rest.test_pods import create
from tests.support.api import WAIT_S_MAX
from tests.support.network.http1 import connected

if TYPE_CHECKING:
    from tests.support.api import RestApi

LIST_PODS = GET_HEALTH.replace(b"/health", b"/api/v1/pods")
WATCH_PODS = GET_HEALTH.replace(b"/health", b"/api/v1/pods?watch=1")


async def send_and_half_close(api: RestApi, request: bytes, pause_s: float = 0) -> bytes:
    """Return all that the server sends until it closes, and pause before reading it."""
    async with connected(api) as client, asyncio.timeout(WAIT_S_MAX):
        # The request and its end leave in one segment, even if this process is preempted.
        client.writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        client.writer.write(request)
        client.writer.write_eof()
        await asyncio.sleep(pause_s)
        return await client.reader.read()


@pytest.mark.parametrize(
    ("sent", "status", "count"),
    [
        (GET_HEALTH, b"200 OK", 1),
        (GET_HEALTH.replace(b"1.1", b"1.0"), b"200 OK", 1),
        (GET_HEALTH * 3, b"200 OK", 3),
        (POST_PODS + b'Content-Length: 12\r\n\r\n{"name":"a"}', b"201 Created", 1),
    ],
)
async def test_they_get_responses(api: RestApi, sent: bytes, status: bytes, count: int) -> None:
    assert (await send_and_half_close(api, sent)).count(status) == count


async def test_a_large_response_is_complete(api: RestApi) -> None:
    for number in range(8):
        await create(api, f"p{number}", annotations={"a": "~" * 200_000})
    assert (await send_and_half_close(api, LIST_PODS)).count(b"~") == 8 * 200_000


async def test_a_stream_waits_for_them_to_read(api: RestApi) -> None:
    """It exceeds the sockets' buffers, and the pause exceeds the 5 s for which it may be silent."""
    for number in range(40):
        await create(api, f"p{number}", annotations={"a": "~" * 200_000})
    assert (await send_and_half_close(api, WATCH_PODS, pause_s=6)).count(b"~") == 40 * 200_000


async def test_their_watch_ends_because_they_may_have_left(api: RestApi) -> None:
    assert b"BOOKMARK" in await send_and_half_close(api, WATCH_PODS)
    await wait_until_connections(api, 0)


async def test_a_request_that_arrives_during_another_is_served(api: RestApi) -> None:
    """The server reads ahead to notice a close, and must keep those bytes."""
    async with connected(api) as client:
        for _ in range(50):
            await client.send(LIST_PODS)
            await asyncio.sleep(0)
            await client.send(GET_HEALTH)
            assert [(await client.response())[0] for _ in range(2)] == [200, 200]
