"""A command copes with clients that read slowly or leave, and with the loss of its agent."""

from __future__ import annotations

import asyncio
import struct
import zlib
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.websocket import KEY

from decube.apiserver.streaming import agent_connections, websocket_translation
from decube.apiserver.streaming.agent_connections import (
    AgentConnection,
    relay_agent_response_to_client,
)
from decube.apiserver.streaming.command_status import CONNECTION_LOST_STATUS
from decube.kit.http.spdy import encode_frame
from decube.kit.tasks import cancel_and_wait
from decube.serving.rest import websocket
from decube.serving.rest.transport.connection import EXCHANGE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

STDIN, STDOUT, ERROR = 0, 1, 3
SPDY_PING = bytes.fromhex("80030006")
CLOSE_FRAME = b"\x88\x02\x03\xe8"
ERROR_STREAM_HEADERS = zlib.compress(b"\0\0\0\1\0\0\0\x0astreamtype\0\0\0\5error")
SPACE, STATUS, OUTPUT = encode_frame(1, b" "), encode_frame(1, b"{}"), encode_frame(3, b"output")
FAILURE = encode_frame(1, CONNECTION_LOST_STATUS)


class Peer:
    """The exchange of a client or an agent."""

    def __init__(self) -> None:
        self.input: asyncio.Queue[bytes] = asyncio.Queue()
        self.get = self.input.get
        self.pauses_s: list[int] = []
        self.allow_pause = self.pauses_s.append
        self.held: list[int] = []
        self.hold = self.held.append
        self.output = bytearray()
        self.is_reading = asyncio.Event()
        self.is_reading.set()
        self.is_aborted = False
        self.disconnect: Callable[[], object] = lambda: None
        headers = [(b"sec-websocket-key", KEY.encode()), (b"sec-websocket-version", b"13")]
        self.scope = {"extensions": {EXCHANGE: self}, "headers": headers}

    async def send(self, message: dict[str, Any]) -> None:
        await self.is_reading.wait()
        self.output += message.get("body", b"")

    def abort(self) -> None:
        self.is_aborted = True
        self.input.put_nowait(b"")

    def set_on_disconnect(self, callback: Callable[[], object]) -> None:
        self.disconnect = callback


async def settle() -> None:
    for _ in range(100):
        await asyncio.sleep(0)


@asynccontextmanager
async def command(*, hangs_up: bool = False) -> AsyncIterator[tuple[Peer, Peer, AgentConnection]]:
    client, agent = Peer(), Peer()
    link = AgentConnection(agent.scope, agent.send)
    agent.input.put_nowait(b"[101,[]]\n")
    serve = partial(
        websocket_translation._translate_websocket_exec_to_spdy,
        [STDOUT, ERROR, STDIN],
        hangs_up=hangs_up,
    )
    relay = asyncio.create_task(
        relay_agent_response_to_client(link, client.scope, client.send, on_upgrade=serve)
    )
    await settle()
    try:
        yield client, agent, link
    finally:
        await cancel_and_wait(relay)
        client.abort()
        client.is_reading.set()
        agent.is_reading.set()
        await settle()


async def test_the_agent_gets_no_ping_while_its_output_waits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The agent had closed its socket. The ping reset it, which dropped the end of the output."""
    monkeypatch.setattr(websocket_translation, "_PING_INTERVAL_S", 0)
    async with command() as (client, agent, _):
        assert SPDY_PING in agent.output
        client.is_reading.clear()
        agent.input.put_nowait((struct.pack(">II", 1, 1) + b"a") * 100)
        await settle()
        agent.output.clear()
        await settle()
        assert not agent.output


@pytest.mark.parametrize("hangs_up", [True, False])
async def test_only_a_terminal_that_hangs_up_ends_when_its_client_is_silent(
    monkeypatch: pytest.MonkeyPatch, *, hangs_up: bool
) -> None:
    """The shell of a laptop that had lost its network kept its locks."""
    monkeypatch.setattr(websocket_translation, "_PING_INTERVAL_S", 0)
    monkeypatch.setattr(websocket_translation, "_MISSED_PINGS_MAX", 200)
    async with command(hangs_up=hangs_up) as (client, _, link):
        for _pong in range(600):
            client.input.put_nowait(b"\x8a\x80\0\0\0\0")
            await asyncio.sleep(0)
        assert not link.closed.is_set()
        for _round in range(10):
            await settle()
        assert link.closed.is_set() is hangs_up


async def test_a_slow_client_gets_time_for_the_end_of_the_output(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its next ping reset the closed connection, which dropped what the kernel had not sent."""
    monkeypatch.setattr(websocket, "_CLOSE_S_MAX", 0)
    async with command() as (client, agent, _):
        agent.abort()
        await settle()
        assert (client.output.endswith(CLOSE_FRAME), client.is_aborted) == (True, False)
        client.input.put_nowait(b"\x88\x80\0\0\0\0")
        await settle()
        assert client.is_aborted
        assert not client.pauses_s, "the connection would linger after the closing handshake"


async def test_a_long_output_has_pongs_between_its_messages() -> None:
    """`kubectl exec` timed out if it took a minute to read the output before a pong."""
    async with command() as (client, agent, _):
        agent.input.put_nowait(encode_frame(1, bytes(16 << 10)) * 6)
        await settle()
        assert client.output.count(b"\x8a\0\x82") == 2


async def test_unread_input_does_not_keep_the_command_of_a_lost_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The server discarded the command's output for hours, as fast as it came."""
    monkeypatch.setattr(agent_connections, "SLOW_READER_S_MAX", 0)
    async with command() as (client, agent, link):
        agent.is_reading.clear()
        client.input.put_nowait(b"\x82\x82\0\0\0\0\0a")
        await settle()
        assert not link.closed.is_set()
        client.disconnect()
        await settle()
        assert link.closed.is_set()


@pytest.mark.parametrize(
    ("version", "headers", "output", "expected"),
    [
        (4, ERROR_STREAM_HEADERS, OUTPUT + STATUS, SPACE + OUTPUT + STATUS),
        (4, ERROR_STREAM_HEADERS, OUTPUT + OUTPUT[:-1], SPACE + OUTPUT + FAILURE),
        (3, ERROR_STREAM_HEADERS, OUTPUT, OUTPUT),
        (4, b"not compressed", OUTPUT, OUTPUT),
    ],
    ids=["complete", "broken within a frame", "protocol without a status", "malformed"],
)
async def test_a_command_over_spdy_never_ends_with_an_empty_status(
    version: int, headers: bytes, output: bytes, expected: bytes
) -> None:
    """client-go reported success for a command that broke off."""
    client, agent = Peer(), Peer()
    link, reply = AgentConnection(agent.scope, agent.send), encode_frame(0x80030002, b"\0\0\0\1")
    client.input.put_nowait(encode_frame(0x80030001, struct.pack(">IIH", 1, 0, 0) + headers))
    agent.input.put_nowait(
        b'[101,[["X-Stream-Protocol-Version","v%d.channel.k8s.io"]]]\n' % version
    )
    for byte in reply + output:
        agent.input.put_nowait(bytes([byte]))
    agent.abort()
    await relay_agent_response_to_client(link, client.scope, client.send, is_command=True)
    assert client.output == reply + expected


async def test_a_large_frame_is_unmasked_while_it_arrives() -> None:
    """A message of 32 MiB blocked the event loop for 0.4 s."""
    message, mask = bytes(range(251)) * 1000, b"\1\2\3\4"
    masked = bytes(byte ^ mask[index % 4] for index, byte in enumerate(message))
    stream = b"\x82\xff" + len(message).to_bytes(8) + mask + masked + b"\x88\x80" + mask
    client, received = Peer(), asyncio.Queue[bytes]()
    socket = await websocket.WebSocket.accept(client.scope, client.send, b"", received.put)
    for start in range(0, len(stream), 100_001):
        client.input.put_nowait(stream[start : start + 100_001])
    await socket.wait_until_closed()
    assert client.held == [100_001 - 14, 200_002 - 14], "all but the head of the frame"
    assert (received.get_nowait(), client.output) == (message, CLOSE_FRAME)


async def test_nothing_follows_the_close_frame_for_an_unmasked_message() -> None:
    client = Peer()
    socket = await websocket.WebSocket.accept(client.scope, client.send, b"")
    client.input.put_nowait(b"\x82\x01a")
    await socket.wait_until_closed()
    await socket.send_text("late")
    assert (client.output, client.is_aborted) == (CLOSE_FRAME, True)
