"""Connections that this process passes on."""

from __future__ import annotations

import asyncio
import gc

from decube.parts.orchestrator.service_proxy.relays import TcpRelay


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
    port = endpoint.sockets[0].getsockname()[1]
    listening = await relays.listen(lambda _: f"127.0.0.1 . {port}", "127.0.0.1", 0)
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
