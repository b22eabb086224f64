"""Connections that this process passes on."""

from __future__ import annotations

import asyncio
import gc
import socket
import struct
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from typing import TYPE_CHECKING

import pytest

from decube.agent.service_proxy.relays import TcpRelay, UdpRelay, connect_to_endpoint

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.agent.service_proxy.relays import SelectEndpoint, Streams


@asynccontextmanager
async def udp_relay(select: SelectEndpoint) -> AsyncIterator[UdpRelay]:
    loop = asyncio.get_running_loop()
    _, relay = await loop.create_datagram_endpoint(partial(UdpRelay, select), ("127.0.0.1", 0))
    with closing(relay):
        yield relay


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


@pytest.mark.parametrize("is_from_client", [True, False])
async def test_a_reset_reaches_the_other_side_as_a_reset(*, is_from_client: bool) -> None:
    """It became a regular end, so a part of a stream passed for the whole."""
    accepted: asyncio.Queue[Streams] = asyncio.Queue()
    relay = TcpRelay()
    endpoint = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1", 0)
    listening = await listen(relay, endpoint)
    sides = [await asyncio.open_connection(*listening.sockets[0].getsockname())]
    sides.append(await accepted.get())
    (_, aborted), (reader, writer) = sides if is_from_client else reversed(sides)
    aborted.write(b"part")
    assert await reader.readexactly(4) == b"part"
    linger = struct.pack("ii", 1, 0)
    aborted.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
    aborted.close()
    try:
        with pytest.raises(ConnectionResetError):
            await reader.read()
    finally:
        await relay.drain(0)
        for closable in (writer, listening, endpoint):
            closable.close()


async def test_a_new_udp_client_replaces_the_longest_idle_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """At the limit, which a few hundred DNS queries a second reach, new clients were dropped."""
    monkeypatch.setattr("decube.agent.service_proxy.relays._UDP_SESSIONS_MAX", 2)
    selected: list[str] = []

    def select(client_ip: str) -> str:
        selected.append(client_ip)
        return f"127.0.0.1 . {endpoint.getsockname()[1]}"

    with socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.bind(("127.0.0.1", 0))
        async with udp_relay(select) as relay:
            for client_ip in "abacab":
                relay.datagram_received(b"?", (client_ip, 1))
    assert "".join(selected) == "abcb"


async def test_a_datagram_for_an_unreachable_endpoint_is_dropped() -> None:
    """Each one put a traceback into the log."""
    async with udp_relay(lambda _: "fe80::1 . 53") as relay:  # unusable without an interface
        relay.datagram_received(b"?", ("127.0.0.1", 1))
