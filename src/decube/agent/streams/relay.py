"""Relays a socket of a pod or of the container runtime to the API server.

A runtime closes its socket as soon as its kernel has a command's last output. Any input then resets
the connection, which discards the output that is still unsent. So input is dropped once the runtime
has closed. Input that it has not read when it closes resets too. Pings are therefore deferred, but
stdin is not: Ctrl-C must arrive while output is blocked.
"""

from __future__ import annotations

import asyncio
import math
import socket
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

from decube.kit.boot_clock import seconds_since_boot
from decube.kit.http.messages import HEAD_BYTES_MAX
from decube.kit.http.spdy import is_ping, read_frame
from decube.kit.net.ip_families import socket_family_of
from decube.kit.net.socket_diagnostics import is_local_peer_closing
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from decube.agent.streams.connection import ApiServerStreamConnection

_READ_BYTES: Final = 1 << 16
_RECEIVE_BUFFER_BYTES: Final = 4 << 20
_QUIET_S: Final = 0.2
"""A peer that has sent nothing for this time, although it could, has no unsent output."""
_DEFERRED_PINGS_MAX: Final = 16


class _TcpResetAsEofProtocol(asyncio.StreamReaderProtocol):
    """An asyncio protocol that, after a TCP reset, delivers all received data and then EOF.

    After a failed write, asyncio closes the socket without reading the rest, and its reader raises
    instead of returning what it has buffered. So this keeps a duplicate of the socket.
    """

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._duplicate: socket.socket = transport.get_extra_info("socket").dup()
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        with self._duplicate, suppress(OSError):
            while exc and (data := self._duplicate.recv(_READ_BYTES, socket.MSG_DONTWAIT)):
                self.data_received(data)
        super().connection_lost(None)


async def open_reset_tolerant_connection(
    host: str, port: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a TCP connection that loses no received data on a reset. Raises `OSError`."""
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(HEAD_BYTES_MAX)
    peer = socket.socket(socket_family_of(host))
    with ExitStack() as on_error:
        on_error.enter_context(peer).setblocking(False)  # noqa: FBT003 - it has no keyword
        # The peer's kernel drops what it has not sent when it resets, so it should never wait.
        # A low-water mark grows the buffer without fixing its size, as `SO_RCVBUF` would. Small
        # segments overflow a fixed buffer, and after a pause their retransmission takes minutes.
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, _RECEIVE_BUFFER_BYTES)
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
        await loop.sock_connect(peer, (host, port))
        transport, protocol = await loop.create_connection(
            lambda: _TcpResetAsEofProtocol(reader), sock=peer
        )
        on_error.pop_all()
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


class SocketRelay:
    """Copies bytes both ways between a local socket and the API server, until either one ends."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        connection: ApiServerStreamConnection,
        *,
        is_runtime: bool = False,
    ) -> None:
        self._is_runtime = is_runtime
        self._reader = reader
        self._writer = writer
        self._connection = connection
        self._quiet_since_s = math.inf
        self._pings: asyncio.Queue[bytes] = asyncio.Queue(_DEFERRED_PINGS_MAX)

    async def run(self) -> None:
        """Relay any protocol."""
        await _run_until_one_ends(self._copy_output(), self._copy_input())

    async def run_spdy(self) -> None:
        """Relay SPDY, and defer the client's pings while output is on its way."""
        await _run_until_one_ends(self._copy_output(), self._copy_spdy_input(), self._send_pings())

    async def _copy_output(self) -> None:
        while True:
            self._quiet_since_s = seconds_since_boot()
            if not (data := await self._reader.read(_READ_BYTES)):
                return
            self._quiet_since_s = math.inf
            await self._connection.send_response_bytes(data)

    async def _copy_input(self) -> None:
        while data := await self._connection.reader.read(_READ_BYTES):
            await self._write(data)

    async def _copy_spdy_input(self) -> None:
        while True:
            if not is_ping(frame := await read_frame(self._connection.reader)):
                await self._write(frame)
            elif not self._pings.full():
                self._pings.put_nowait(frame)

    async def _send_pings(self) -> None:
        while ping := await self._pings.get():
            while seconds_since_boot() - self._quiet_since_s < _QUIET_S:  # noqa: ASYNC110
                await asyncio.sleep(_QUIET_S)
            await self._write(ping)

    async def _write(self, data: bytes) -> None:
        # A peer that no longer takes input may still have output on its way.
        if not (self._writer.is_closing() or self._has_runtime_closed()):
            self._writer.write(data)
            with suppress(OSError):
                await self._writer.drain()

    def _has_runtime_closed(self) -> bool:
        return self._is_runtime and is_local_peer_closing(self._writer.get_extra_info("socket"))


async def _run_until_one_ends(*directions: Coroutine[None, None, None]) -> None:
    """Unlike `wait_for_any`, also wait for the cancellations: a stream allows only one reader."""
    tasks = [asyncio.create_task(direction, name="agent-stream") for direction in directions]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(*tasks)
