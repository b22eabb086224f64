"""HTTP/1.1 connections for asyncio: direct, or through an HTTP or SOCKS5 proxy."""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import ExitStack
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast

from decube.kit.crypto.trust import client_context, is_replaced
from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    Headers,
    body_length,
    encode_request_head,
    has_response_body,
    is_success,
    read_final_response_head,
    read_response_body,
)
from decube.kit.net.addresses import Address
from decube.kit.net.keepalive import enable_keepalive
from decube.kit.net.readiness import is_readable
from decube.kit.tasks import run_in_network_thread
lazy from decube.kit.net.socks import request_socks_tunnel

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kit.net.proxies import Proxy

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
        self._tls: ssl.SSLContext | None = None
        self._reset: ConnectionError | None = None

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed the connection."""
        return not self.closed.is_set() and not self.transport.is_closing()

    @property
    def is_reusable(self) -> bool:
        """Whether the last response was read completely, and the server accepts another request."""
        is_complete = self._keeps_alive and not self._has_unread_body
        is_outdated = self._tls is not None and is_replaced(self._tls)
        return is_complete and self.is_open and self._reader.is_idle and not is_outdated

    def has_pending_input(self) -> bool:
        """Return whether the socket has bytes or an end that the event loop has not read yet."""
        return is_readable(self.transport.get_extra_info("socket"))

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
                # It would also drop a living peer that does not read for a while.
                _set_user_timeout(self.transport.get_extra_info("socket"), 0)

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
        if session := transport.get_extra_info("ssl_object"):
            self._tls = session.context
        sock = transport.get_extra_info("socket")
        enable_keepalive(sock, _DEAD_PEER_TIMEOUT_S // 2, _DEAD_PEER_TIMEOUT_S // 4)
        _set_user_timeout(sock, _DEAD_PEER_TIMEOUT_S)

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


async def open_connection(
    host: str,
    port: int,
    *,
    tls: ssl.SSLContext | None,
    server_hostname: str | None = None,
    proxy: Proxy | None = None,
) -> Connection:
    """Connect to a server, without a timeout. Raises `CONNECTION_ERRORS`.

    Without `tls`, the connection ends at an HTTP proxy: see `route_request`.
    """
    loop = asyncio.get_running_loop()
    if proxy is None:
        _, connection = await loop.create_connection(
            Connection, host, port, ssl=tls, server_hostname=server_hostname
        )
        return connection
    server = Address(host if host.isascii() else host.encode("idna").decode(), port)
    name = server_hostname or host
    if proxy.is_socks:
        sock = await request_socks_tunnel(proxy, server)
        _, connection = await loop.create_connection(
            Connection, sock=sock, ssl=tls, server_hostname=name if tls else None
        )
        return connection
    connection = await _connect_to_proxy(proxy, tls)
    if tls is None:
        return connection
    with ExitStack() as on_failure:
        on_failure.callback(connection.close)
        await _request_http_tunnel(connection, proxy, server)
        on_failure.pop_all()  # `start_tls` closes the tunnel if it fails.
    tunnel, connection = connection.transport, Connection()
    transport = await loop.start_tls(tunnel, connection, tls, server_hostname=name)
    connection.connection_made(cast("asyncio.Transport", transport))
    return connection


def route_request(authority: str, path: str, proxy: Proxy | None) -> tuple[str, Headers]:
    """Return the target of a request without TLS, and its headers for the proxy.

    Plain HTTP needs no tunnel: an HTTP proxy forwards requests that have an absolute URL.
    """
    if proxy is None or proxy.is_socks:
        return path, []
    return f"http://{authority}{path}", proxy.headers


async def _connect_to_proxy(proxy: Proxy, server_tls: ssl.SSLContext | None) -> Connection:
    if proxy.scheme != "https":
        return await open_connection(proxy.host, proxy.port, tls=None)
    try:
        tls = await run_in_network_thread(client_context)
        return await open_connection(proxy.host, proxy.port, tls=tls)
    except ssl.SSLCertVerificationError:
        if server_tls is None:
            raise
        # Go verifies the proxy with the server's CAs, so kubeconfigs have its CA among those.
        return await open_connection(proxy.host, proxy.port, tls=server_tls)
    except (ssl.SSLError, ConnectionResetError) as error:
        if server_tls is None or proxy.username is not None:
            raise ConnectionError(
                "the TLS handshake with the proxy failed: does its address need http://?"
            ) from error
        # `HTTPS_PROXY=https://...` often names a proxy without TLS, which Python's clients accept.
        # Nothing secret is exposed: there is no password, and the tunnel has its own TLS.
        return await open_connection(proxy.host, proxy.port, tls=None)


async def _request_http_tunnel(connection: Connection, proxy: Proxy, server: Address) -> None:
    headers = [("host", str(server)), ("user-agent", "decube"), *proxy.headers]
    await connection.send(encode_request_head("CONNECT", str(server), headers))
    if not is_success(connection.status):
        raise ConnectionError(f"the proxy responded with status {connection.status}")


def _set_user_timeout(sock: socket.socket | None, timeout_s: int) -> None:
    """Limit the time for which sent data may stay unacknowledged; 0 lifts the limit."""
    if sock is not None and hasattr(socket, "TCP_USER_TIMEOUT") and sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_s * 1000)
