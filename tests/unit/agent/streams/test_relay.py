"""A client's input does not reach a runtime that may have closed its socket with unsent output."""

import asyncio
import socket
from contextlib import ExitStack, closing, suppress

from tests.support.waiting import WAIT_S_MAX

from decube.agent.streams.connection import ApiServerStreamConnection
from decube.agent.streams.relay import SocketRelay, open_reset_tolerant_connection
from decube.kit.http.spdy import read_frame

PING = bytes.fromhex("80030006 00000004 00000001")
STDIN = bytes.fromhex("00000003 0000000c") + PING
OUTPUT = bytes(8 << 20)
SO_BUF_LOCK = 72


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


async def test_input_after_the_end_of_a_command_does_not_discard_its_output() -> None:
    """`exec -i` lost the last megabytes."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        reader, writer = await open_reset_tolerant_connection(*listener.getsockname())
        sent_bytes = 0
        with listener.accept()[0] as runtime, suppress(BlockingIOError):
            while True:
                sent_bytes += runtime.send(OUTPUT, socket.MSG_DONTWAIT)
    to_server, (output, client) = [
        await asyncio.open_connection(sock=end) for end in socket.socketpair()
    ]
    with closing(writer), closing(client), closing(to_server[1]):
        client.write(STDIN)
        relay = SocketRelay(reader, writer, ApiServerStreamConnection(*to_server), is_runtime=True)
        async with asyncio.timeout(WAIT_S_MAX), asyncio.TaskGroup() as tasks:
            received = tasks.create_task(output.read())
            await relay.run_spdy()
            to_server[1].close()
    assert len(received.result()) == sent_bytes


async def test_the_receive_buffer_is_large_and_can_grow() -> None:
    """With a fixed size it dropped segments, so output froze after a reader's pause."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        _, writer = await open_reset_tolerant_connection(*listener.getsockname())
        with closing(writer):
            option = writer.get_extra_info("socket").getsockopt
            assert option(socket.SOL_SOCKET, socket.SO_RCVBUF) > 2 << 20
            assert not option(socket.SOL_SOCKET, SO_BUF_LOCK)
