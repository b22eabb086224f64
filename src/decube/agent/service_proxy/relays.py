"""Relays TCP connections and UDP datagrams to endpoints, in userspace."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.net.ip_families import socket_family_of
from decube.kit.process.open_files import open_file_limit
from decube.kit.tasks import finish_or_cancel, run_all

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection

    Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
    Connect = Callable[[str], Awaitable[Streams]]
    """Opens the upstream connection for a client IP. Raises `OSError`."""
    SelectEndpoint = Callable[[str], str]
    """Returns the endpoint for a client IP, such as `10.244.1.2 . 8080`, or "" to reject it."""

_BUFFER_BYTES: Final = 65536
_CONNECT_TIMEOUT_S: Final = 10.0
_NO_LINGER: Final = struct.pack("ii", 1, 0)
_TCP_CONNECTIONS_MAX: Final = 10_000
_UDP_IDLE_TIMEOUT_S: Final = 60.0
_UDP_SESSIONS_MAX: Final = 10_000


class TcpRelay:
    """Relays TCP connections from clients to Service endpoints, for the userspace proxy.

    Established connections outlive their listener. The relay may use half of the process's file
    descriptors, and a single client IP half of the relay's share. Connections beyond these limits
    are reset and reported to `on_rejection`.
    """

    def __init__(self, on_rejection: Callable[[str], None] = lambda _: None) -> None:
        descriptors_max = open_file_limit()
        self.connections_max = min(_TCP_CONNECTIONS_MAX, descriptors_max // 4)
        self._on_rejection = on_rejection
        self._connections: dict[asyncio.Task[None], str] = {}
        self._count_by_client: Counter[str] = Counter()

    def accept(
        self, connect: Connect, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Start relaying a client's connection to the endpoint that `connect()` dials."""
        client_ip = (writer.get_extra_info("peername") or ("",))[0]
        if reason := self._connection_limit_error(client_ip):
            self._on_rejection(reason)
        if reason or not client_ip:  # Without an address, the client has left already.
            _reset_connection(writer)
            return
        task = asyncio.create_task(
            _relay_tcp_connection(connect, client_ip, reader, writer), name="relay"
        )
        self._connections[task] = client_ip
        self._count_by_client[client_ip] += 1
        task.add_done_callback(self._untrack_connection)

    async def drain(self, timeout_s: float) -> None:
        """Give the connections some time to end, and close the rest."""
        await finish_or_cancel(list(self._connections), timeout_s)

    def close(self) -> None:
        """Close all connections."""
        for task in self._connections:
            task.cancel()

    def _connection_limit_error(self, client_ip: str) -> str:
        """Return which limit a new connection from this client would exceed, or ""."""
        if (count := self._count_by_client[client_ip]) >= self.connections_max // 2:
            return f"{client_ip} has {count} connections, the limit for one client"
        if (count := len(self._connections)) >= self.connections_max:
            return f"the node relays {count} connections, which is its limit"
        return ""

    def _untrack_connection(self, task: asyncio.Task[None]) -> None:
        client_ip = self._connections.pop(task)
        self._count_by_client[client_ip] -= 1
        if not self._count_by_client[client_ip]:
            del self._count_by_client[client_ip]


class _UdpSession(NamedTuple):
    """The endpoint of one UDP client, the socket connected to it, and the idle timer."""

    endpoint: str
    socket: socket.socket
    idle_timer: asyncio.TimerHandle


class UdpRelay(asyncio.DatagramProtocol):
    """Relays datagrams for one UDP Service address. Each client has a socket until it is idle."""

    def __init__(self, select: SelectEndpoint) -> None:
        self._select = select
        self._loop = asyncio.get_running_loop()
        self._sessions: dict[tuple[str, int], _UdpSession] = {}
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        """Keep the transport, on which replies are sent to clients."""
        self._transport = transport

    def datagram_received(self, data: bytes, client: tuple[str, int]) -> None:
        """Forward a client's datagram to its endpoint."""
        if (session := self._sessions.pop(client, None)) is not None:
            session.idle_timer.cancel()
            endpoint, upstream = session.endpoint, session.socket
        elif endpoint := self._select(client[0]):
            if len(self._sessions) >= _UDP_SESSIONS_MAX:
                self._close_session(next(iter(self._sessions)))  # the least recently used
            try:
                upstream = _connect_udp_socket(endpoint)
            except OSError:  # no route, or no file descriptor
                return
            self._loop.add_reader(upstream, self._forward_reply, client, upstream)
        else:
            return
        idle_timer = self._loop.call_later(_UDP_IDLE_TIMEOUT_S, self._close_session, client)
        self._sessions[client] = _UdpSession(endpoint, upstream, idle_timer)
        with suppress(OSError):  # UDP may lose datagrams.
            upstream.send(data)

    def close_stale_sessions(self, endpoints: Collection[str]) -> None:
        """Close the UDP sessions to removed endpoints, so that their clients are rebalanced."""
        for client, session in list(self._sessions.items()):
            if session.endpoint not in endpoints:
                self._close_session(client)

    def close(self) -> None:
        """Close the listener and all sessions."""
        self.close_stale_sessions(())
        self._transport.close()

    def _forward_reply(self, client: tuple[str, int], upstream: socket.socket) -> None:
        with suppress(OSError):
            self._transport.sendto(upstream.recv(_BUFFER_BYTES), client)

    def _close_session(self, client: tuple[str, int]) -> None:
        session = self._sessions.pop(client)
        session.idle_timer.cancel()
        self._loop.remove_reader(session.socket)
        session.socket.close()


def _connect_udp_socket(endpoint: str) -> socket.socket:
    """Return a non-blocking socket that is connected to an endpoint. Raises `OSError`."""
    upstream = socket.socket(socket_family_of(endpoint), socket.SOCK_DGRAM)
    upstream.settimeout(0)
    try:
        upstream.connect(_split_host_and_port(endpoint))
    except OSError:
        upstream.close()
        raise
    return upstream


async def connect_to_endpoint(select: SelectEndpoint, client_ip: str) -> Streams:
    """Connect to the endpoint that is selected for a client. Raises `OSError`."""
    if not (endpoint := select(client_ip)):
        raise ConnectionRefusedError("no endpoint serves this client")
    async with asyncio.timeout(_CONNECT_TIMEOUT_S):
        return await asyncio.open_connection(*_split_host_and_port(endpoint))


async def _relay_tcp_connection(
    connect: Connect, client_ip: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Relay a TCP connection until both sides have closed it."""
    writers = [writer]
    try:
        from_upstream, to_upstream = await connect(client_ip)
        writers.append(to_upstream)
        await run_all(_copy_stream(reader, to_upstream), _copy_stream(from_upstream, writer))
    except OSError, RuntimeError:  # uvloop raises the latter for a closed transport.
        for side in writers:
            _reset_connection(side)
    finally:
        for side in writers:
            side.close()


def _reset_connection(writer: asyncio.StreamWriter) -> None:
    """Close with a RST. `abort` alone sends a FIN, so a cut stream would look complete."""
    if not writer.is_closing():
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
    writer.transport.abort()


async def _copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy one direction of a connection, and forward its EOF. Raises `OSError`."""
    while chunk := await reader.read(_BUFFER_BYTES):
        writer.write(chunk)
        await writer.drain()
    writer.write_eof()


def _split_host_and_port(endpoint: str) -> tuple[str, int]:
    host, port = endpoint.split(" . ")
    return host, int(port)
