"""Connections that this process passes on."""

from __future__ import annotations

import asyncio
import gc
from contextlib import suppress
from functools import partial

from decube.parts.orchestrator.service_proxy.relays import TcpRelay, connect_to_endpoint


async def listen(relay: TcpRelay, endpoint: asyncio.Server) -> asyncio.Server:
    port = endpoint.sockets[0].getsockname()[1]
    connect = partial(connect_to_endpoint, lambda _: f"127.0.0.1 . {port}")
    return await asyncio.start_server(partial(relay.accept, connect), "127.0.0.1", 0)


async def test_an_endpoint_can_finish_after_its_client_has_left() -> None:
    """Nobody owned the connection any more, and it was destroyed at any time."""
    has_left, may_end, ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert await reader.read() == b"bye"
        has_left.set()
        await may_end.wait()
        writer.close()
        ended.set()

    relays = TcpRelay()
    endpoint = await asyncio.start_server(serve, "127.0.0.1", 0)
    listening = await listen(relays, endpoint)
    _, client = await asyncio.open_connection(*listening.sockets[0].getsockname())
    client.write(b"bye")
    client.close()
    await client.wait_closed()
    await has_left.wait()
    gc.collect()
    may_end.set()
    await ended.wait()
    listening.close()
    endpoint.close()
    relays.close()


async def test_one_client_gets_half_of_the_connections_and_closed_ones_count_no_more() -> None:
    """A pod could take all file descriptors of the agent."""
    reasons: list[str] = []
    writers: list[asyncio.StreamWriter] = []

    def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        writer.write(b"!")

    async def is_served(client_ip: str) -> bool:
        address = listening.sockets[0].getsockname()
        with suppress(ConnectionResetError):
            reader, writer = await asyncio.open_connection(*address, local_addr=(client_ip, 0))
            writers.append(writer)
            return await reader.read(1) == b"!"
        return False

    relay = TcpRelay(reasons.append)
    relay.connections_max = 4
    endpoint = await asyncio.start_server(greet, "127.0.0.1", 0)
    listening = await listen(relay, endpoint)
    served = [await is_served(f"127.0.0.{host}") for host in (2, 2, 2, 3, 4, 5)]
    assert served == [True, True, False, True, True, False]
    assert reasons == [
        "127.0.0.2 has 2 connections, the limit for one client",
        "the node relays 4 connections, which is its limit",
    ]
    await relay.drain(0)
    assert await is_served("127.0.0.2")
    await relay.drain(0)
    for closable in (*writers, listening, endpoint):
        closable.close()
