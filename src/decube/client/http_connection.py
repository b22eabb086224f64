"""HTTP/1.1 connections for asyncio, and their pool.

This is the transport of `HttpClient`, of the aggregator and of admission webhooks. Each of these
decides what it sends, which requests it repeats, and how it words `CONNECTION_ERRORS`.
"""

from __future__ import annotations

import asyncio
import base64
import select
import socket
from contextlib import ExitStack
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast
from urllib.parse import unquote, urlsplit

from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    HTTP_PORT,
    HTTPS_PORT,
    Headers,
    body_length,
    encode_request_head,
    has_response_body,
    is_success,
    read_final_response_head,
    read_response_body,
)
from decube.kit.net.addresses import Address
from decube.kit.net.unix_sockets import short_socket_path

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.client.destination import Destination
    from decube.kit.clock import Clock

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
_DEAD_PEER_TIMEOUT_S: Final = 20


class _Reader(asyncio.StreamReader):
    _buffer: bytearray

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to read, not even the end of the stream."""
        return not self._buffer and not self.at_eof()


class Connection(asyncio.StreamReaderProtocol):
    """A connection for one request at a time. Its I/O raises `CONNECTION_ERRORS`.

    `status` and `headers` are those of the current response, with header names in lower case.
    """

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._reader = _Reader(HEAD_BYTES_MAX)
        super().__init__(self._reader)
        self.status = 0
        self.headers: Headers = []
        self.streams: Streams | None = None
        """Carries the other protocol after the response 101."""
        self.closed = asyncio.Event()
        self.on_close: Callable[[Connection], None] | None = None
        self._has_unread_body = False
        self._keeps_alive = False
        self._reset: ConnectionError | None = None

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed the connection."""
        return not self.closed.is_set() and not self.transport.is_closing()

    @property
    def is_reusable(self) -> bool:
        """Whether the last response was read completely, and the server accepts another request."""
        is_complete = self._keeps_alive and not self._has_unread_body
        return is_complete and self.is_open and self._reader.is_idle

    def has_pending_input(self) -> bool:
        """Return whether the socket has bytes or an end that the event loop has not read yet."""
        poll = select.poll()
        poll.register(self.transport.get_extra_info("socket"), select.POLLIN)
        return bool(poll.poll(0))

    @property
    def body_length(self) -> int | None:
        """The length of the unread body, None if it is not known in advance."""
        return body_length(dict(self.headers)) if self._has_unread_body else 0

    def header(self, name: str) -> str:
        """Return the first value of a response header, or ""."""
        return next((value for field, value in self.headers if field == name), "")

    async def send(self, message: bytes) -> None:
        """Send a request, and read the head of its final response."""
        self._keeps_alive = False
        await self.write(message)
        self.status, self.headers, self._keeps_alive = await read_final_response_head(self._reader)
        self._has_unread_body = has_response_body(self.status) and not message.startswith(b"HEAD ")
        if self.status == HTTPStatus.SWITCHING_PROTOCOLS:
            loop, reader, self._keeps_alive = asyncio.get_running_loop(), self._reader, False
            self.streams = reader, asyncio.StreamWriter(self.transport, self, reader, loop)
            if self.is_open:
                _allow_stalled_peer(self.transport.get_extra_info("socket"))

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the body, or all bytes after an upgrade. A slow caller applies backpressure."""
        if self._has_unread_body:
            async for data in read_response_body(self._reader, self.headers):
                yield data
            if self._reset and self.body_length is None and not self.header("transfer-encoding"):
                raise self._reset  # Only an orderly close completes a body without framing.
            self._has_unread_body = False

    async def read_body(self) -> bytes:
        """Return the whole body."""
        if not (length := self.body_length):
            return b"".join([data async for data in self.chunks()])
        try:  # The usual case is faster without generators.
            body = await self._reader.readexactly(length)
        except EOFError as error:
            raise EOFError("the connection was closed") from error
        self._has_unread_body = False
        return body

    async def write(self, data: bytes) -> None:
        """Send bytes. Waits only after an upgrade, as a server may reject a request unread."""
        if not self.is_open:
            raise ConnectionResetError("the connection was closed")
        self.transport.write(data)
        if self.streams is not None:
            await self.streams[1].drain()

    def close(self) -> None:
        """Abort the connection, which ends any read."""
        if not self.closed.is_set():
            self.transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enable TCP keepalive."""
        super().connection_made(transport)
        self.transport = cast("asyncio.Transport", transport)
        _enable_keepalive(transport.get_extra_info("socket"))

    def data_received(self, data: bytes) -> None:
        """Close on bytes that nobody requested, which would pass for the next response."""
        if self.is_reusable:
            self.close()
        else:
            self._reader.feed_data(data)

    def eof_received(self) -> bool | None:
        """Stay half-open only after an upgrade."""
        return super().eof_received() and self.streams is not None

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the pool, and the owner of a tunnel."""
        if isinstance(exc, ConnectionError) and self.streams is None:
            # A reader with an exception drops its buffer, which may hold a whole response.
            self._reset, exc = exc, None
        super().connection_lost(exc)
        self.closed.set()
        if self.on_close is not None:
            self.on_close(self)


class ConnectionPool:
    """Keeps idle connections, each under a key that identifies its peer."""

    def __init__(self, size_max: int, clock: Clock | None = None) -> None:
        """Only with a `clock` do connections have an idle time."""
        self.size_max = size_max
        self._now_s = clock.monotonic_s if clock else lambda: 0.0
        self._idle: dict[Connection, tuple[object, float]] = {}

    def take(self, key: object) -> Connection | None:
        """Remove and return the most recently used connection to a peer, if there is one."""
        for connection, (idle_key, _) in reversed(self._idle.items()):
            if idle_key == key and connection.is_reusable:
                self._remove(connection)
                return connection
        return None

    def release(self, connection: Connection, key: object) -> None:
        """Keep a connection if it is reusable and there is room, or else close it."""
        if connection.is_reusable and len(self._idle) < self.size_max:
            self._idle[connection] = key, self._now_s()
            connection.on_close = self._remove  # This frees the buffers of its TLS session.
        else:
            connection.close()

    def close_idle_connections(self, idle_s_max: float = 0) -> None:
        """Close the connections that have been idle for some time, by default all."""
        for connection, (_, since_s) in list(self._idle.items()):
            if self._now_s() - since_s >= idle_s_max:
                self._remove(connection)
                connection.close()

    def _remove(self, connection: Connection) -> None:
        self._idle.pop(connection, None)


async def connect(destination: Destination, tunnel: socket.socket | None = None) -> Connection:
    """Connect to a server, or through `tunnel`, a connected Unix socket that leads to it."""
    loop, connection = asyncio.get_running_loop(), Connection()
    host, tls, name = destination.host, destination.context, destination.name
    port = destination.port or (HTTPS_PORT if tls else HTTP_PORT)
    async with asyncio.timeout(destination.connect_timeout_s):
        if tunnel is not None:
            # The transport closes its own copy of the socket, later.
            await loop.create_unix_connection(
                lambda: connection, sock=tunnel.dup(), ssl=tls, server_hostname=name
            )
        elif destination.socket is not None:
            with short_socket_path(destination.socket) as path:
                await loop.create_unix_connection(lambda: connection, path)
        elif not destination.proxy:
            await loop.create_connection(
                lambda: connection, host, port, ssl=tls, server_hostname=name
            )
        elif tls is None:
            return await _connect_to_proxy(destination.proxy)
        else:
            plain = await _open_proxy_tunnel(destination.proxy, str(Address(host, port)))
            transport = await loop.start_tls(plain, connection, tls, server_hostname=name or host)
            connection.connection_made(cast("asyncio.Transport", transport))
    return connection


def proxy_headers(proxy: str) -> list[tuple[str, str]]:
    """Return `Proxy-Authorization` if the URL of a proxy contains credentials."""
    url = urlsplit(proxy)
    if url.username is None:
        return []
    credentials = f"{unquote(url.username)}:{unquote(url.password or '')}".encode()
    return [("proxy-authorization", f"Basic {base64.b64encode(credentials).decode()}")]


async def _connect_to_proxy(proxy: str) -> Connection:
    url = urlsplit(proxy)
    is_secure = url.scheme == "https"
    port = url.port or (HTTPS_PORT if is_secure else HTTP_PORT)
    _, connection = await asyncio.get_running_loop().create_connection(
        Connection, url.hostname or "", port, ssl=is_secure or None
    )
    return connection


async def _open_proxy_tunnel(proxy: str, authority: str) -> asyncio.Transport:
    """Open a tunnel to a server with `CONNECT`."""
    connection = await _connect_to_proxy(proxy)
    with ExitStack() as on_failure:
        on_failure.callback(connection.close)
        headers = [("host", authority), *proxy_headers(proxy)]
        await connection.send(encode_request_head("CONNECT", authority, headers))
        if not is_success(connection.status):
            raise ConnectionError(f"the proxy responded with status {connection.status}")
        on_failure.pop_all()
    return connection.transport


def _enable_keepalive(sock: socket.socket | None) -> None:
    """Enable TCP keepalive, so that an idle connection detects a dead peer."""
    if sock is None or sock.family == socket.AF_UNIX:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _DEAD_PEER_TIMEOUT_S // 2)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _DEAD_PEER_TIMEOUT_S // 4)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _DEAD_PEER_TIMEOUT_S * 1000)


def _allow_stalled_peer(sock: socket.socket | None) -> None:
    """Lift `TCP_USER_TIMEOUT`, which also drops a living peer that does not read for a while."""
    if sock is not None and sock.family != socket.AF_UNIX and hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)
