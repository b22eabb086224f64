"""The connection on which an agent sends a log or a proxied response, through the real server."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack, aclosing, closing
from typing import TYPE_CHECKING

import pytest
from tests.support.api import ANY_PORT, WAIT_S_MAX

from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
from decube.kit.ids import RandomIds
from decube.serving.rest.transport.listener import ConnectionLimits, HttpListener, ListenerOptions

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Scope, Send


@pytest.mark.parametrize(
    "response", [b"[200,[]]\nall of it", b"[200,[],true]\n\0\0\0\x09all of it\0\0\0\0"]
)
async def test_a_response_is_readable_after_its_agent_has_closed(response: bytes) -> None:
    """What was not relayed yet was dropped, so that `kubectl logs` of a long log broke off."""
    broker = AgentConnectionBroker(RandomIds())
    has_ended = asyncio.Event()

    async def application(scope: Scope, _: object, send: Send) -> None:
        await broker.accept_dial_back_connection(scope["path"][1:], scope, send)
        has_ended.set()

    limits = ConnectionLimits(WAIT_S_MAX, 1 << 14, 10, ())
    listener = HttpListener(application, ListenerOptions(listen=ANY_PORT, limits=limits))
    address = await listener.start()
    async with AsyncExitStack() as ending, asyncio.timeout(WAIT_S_MAX):
        ending.push_async_callback(listener.stop, 0)
        tasks = await ending.enter_async_context(aclosing(broker.stream_dial_back_requests("one")))
        await anext(tasks)
        opening = asyncio.create_task(broker.request_dial_back_connection("one", {}))
        link_id = json.loads(await anext(tasks))["id"]
        reader, writer = await asyncio.open_connection(address.host, address.port)
        with closing(writer):
            writer.write(f"POST /{link_id} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
            await reader.readuntil(b"\r\n\r\n")
            writer.write(response)
        link = await opening
        await has_ended.wait()

        assert (await link.read_response_headers()).status == 200
        assert [await link.read(), await link.read()] == [b"all of it", b""]
        assert not link.is_incomplete
