"""Receives DNS queries over UDP and TCP.

Each query that waits for an upstream server is a task. Tasks and connections are limited, so a
flood of queries gets SERVFAIL instead of exhausting memory.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.dns.messages import (
    SERVFAIL_RESPONSE,
    TCP_SIZE_MAX,
    encode_response,
    encode_response_to_invalid_query,
    parse_query,
)
from decube.kit.errors import Invalid
from decube.kit.net.connection_slots import ConnectionSlots, peer_address
from decube.kit.net.ip_families import socket_family_of
from decube.kit.tasks import cancel_and_wait, finish_or_cancel

if TYPE_CHECKING:
    from decube.agent.dns.messages import DnsQuery
    from decube.agent.dns.resolver import Resolver

type SocketBinder = Callable[[socket.SocketKind, str, int], socket.socket]
type _ClientAddress = tuple[str | int, ...]
_CONNECTIONS_MAX: Final = 100
_IDLE_TIMEOUT_S: Final = 10.0
_DRAIN_S_MAX: Final = 1.0
_READ_BATCH_SIZE: Final = 64
"""The number of datagrams to read before yielding to other tasks."""
_QUERY_BYTES_MAX: Final = 4096
_IP_FREEBIND: Final = 15


def bind_socket(kind: socket.SocketKind, address: str, port: int) -> socket.socket:
    """Listen on UDP or TCP, even at an IP not yet assigned to the host. Raises `OSError`."""
    with socket.socket(socket_family_of(address), kind) as sock:
        sock.settimeout(0)
        sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)  # It applies to IPv6 too.
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address, port))
        if kind == socket.SOCK_STREAM:
            sock.listen(_CONNECTIONS_MAX)
        return sock.dup()


def bind_udp_and_tcp_sockets(
    address: str, port: int, bind: SocketBinder = bind_socket
) -> tuple[socket.socket, socket.socket]:
    """Bind a UDP and a TCP socket to the same port. Raises `OSError`."""
    with bind(socket.SOCK_STREAM, address, port) as tcp:
        return bind(socket.SOCK_DGRAM, address, tcp.getsockname()[1]), tcp.dup()


class UdpListener:
    """Serves DNS over UDP. At most `pending_max` queries wait for upstream servers."""

    def __init__(
        self, listener: socket.socket, resolver: Resolver, *, pending_max: int = 1000
    ) -> None:
        self._listener = listener
        self._pending_max = pending_max
        self._resolver = resolver
        self._pending: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Serve queries until cancelled."""
        # Not an asyncio transport, which would buffer unsent responses without a limit.
        loop = asyncio.get_running_loop()
        loop.add_reader(self._listener, self._read_and_answer_queries)
        try:
            await loop.create_future()
        finally:
            loop.remove_reader(self._listener)
            await finish_or_cancel(self._pending, _DRAIN_S_MAX)

    def _read_and_answer_queries(self) -> None:
        for _ in range(_READ_BATCH_SIZE):
            try:
                message, client = self._listener.recvfrom(_QUERY_BYTES_MAX)
            except OSError:
                return
            try:
                query = parse_query(message)
            except Invalid:
                self._send_response(encode_response_to_invalid_query(message), client)
                continue
            response = self._resolver.resolve_from_zone_or_cache(query, client[0])
            if response is None and len(self._pending) < self._pending_max:
                task = asyncio.create_task(
                    self._resolve_and_respond(query, client), name="dns-query"
                )
                self._pending.add(task)
                task.add_done_callback(self._pending.discard)
            else:
                self._send_response(
                    encode_response(query, response or SERVFAIL_RESPONSE, query.udp_size_max),
                    client,
                )

    async def _resolve_and_respond(self, query: DnsQuery, client: _ClientAddress) -> None:
        response = await self._resolver.resolve(query)
        self._send_response(encode_response(query, response, query.udp_size_max), client)

    def _send_response(self, message: bytes, client: _ClientAddress) -> None:
        # The client retries if a response is lost.
        if message:
            with suppress(OSError):
                self._listener.sendto(message, client)


class TcpListener:
    """Serves DNS over TCP. The queries of a connection are handled in order."""

    def __init__(self, listener: socket.socket, resolver: Resolver) -> None:
        self._listener = listener
        self._resolver = resolver
        self._connections: set[asyncio.Task[None]] = set()
        self._slots = ConnectionSlots(_CONNECTIONS_MAX)

    async def run(self) -> None:
        """Serve queries until cancelled."""
        server = await asyncio.start_server(self._accept_client, sock=self._listener)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            server.close()
            await cancel_and_wait(*self._connections)

    def _accept_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(
            self._serve_tcp_connection(reader, writer), name="dns-connection"
        )
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _serve_tcp_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            with self._slots.take(peer_address(writer)) as slot:
                while True:
                    async with asyncio.timeout(_IDLE_TIMEOUT_S):
                        size = int.from_bytes(await reader.readexactly(2), "big")
                        query = await reader.readexactly(min(size, _QUERY_BYTES_MAX))
                        with self._slots.busy(slot):
                            response = await self._answer_query(query, peer_address(writer))
                        writer.write(len(response).to_bytes(2, "big") + response)
                        await writer.drain()
        except OSError, TimeoutError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.close()

    async def _answer_query(self, message: bytes, client_ip: str) -> bytes:
        try:
            query = parse_query(message)
        except Invalid:
            return encode_response_to_invalid_query(message)
        response = self._resolver.resolve_from_zone_or_cache(query, client_ip)
        return encode_response(query, response or await self._resolver.resolve(query), TCP_SIZE_MAX)
