"""A client's ping does not reach a runtime that may have closed its socket with unsent output."""

import asyncio
import socket
from contextlib import ExitStack, closing

from tests.support.waiting import WAIT_S_MAX

from decube.kit.http.spdy import read_frame
from decube.parts.orchestrator.agent.streams.connection import ApiServerStreamConnection
from decube.parts.orchestrator.agent.streams.relay import SocketRelay

PING = bytes.fromhex("80030006 00000004 00000001")
STDIN = bytes.fromhex("00000003 0000000c") + PING
OUTPUT = bytes(8 << 20)


async def test_a_ping_waits_until_the_output_is_read_but_input_does_not() -> None:
    sockets = (*socket.socketpair(), *socket.socketpair())
    ends = [await asyncio.open_connection(sock=end) for end in sockets]
    (runtime_input, runtime), to_runtime, to_server, (client_output, client) = ends
    with ExitStack() as cleanup:
        for _, writer in ends:
            cleanup.enter_context(closing(writer))
        async with asyncio.timeout(WAIT_S_MAX), asyncio.TaskGroup() as tasks:
            runtime.write(OUTPUT)
            relay = SocketRelay(*to_runtime, ApiServerStreamConnection(*to_server))
            tasks.create_task(relay.run_spdy())
            client.write(PING)
            await asyncio.sleep(0.5)
            client.write(STDIN)
            assert await read_frame(runtime_input) == STDIN
            await client_output.readexactly(len(OUTPUT))
            assert await read_frame(runtime_input) == PING
            runtime.close()
