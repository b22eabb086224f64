"""An HTTP/1.1 client for asyncio, with a connection pool and failover.

A request that fails on an idle connection, which the server may just have closed, is sent again on
a new one. So requests must be safe to repeat.
"""

from __future__ import annotations

import asyncio
import base64
import socket
import ssl
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar, cast
from urllib.parse import unquote, urlsplit

import httptools

from decube.client.destination import Destination, ServerAddress
from decube.client.responses import failure_reason, unexpected_response
from decube.client.tls import handshake_error
from decube.kit.errors import Unavailable
from decube.kit.http.messages import encode_request_head, is_success
from decube.kit.net.addresses import Address
from decube.kit.net.unix_sockets import short_socket_path

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterator


_IDLE_CONNECTIONS_MAX: Final = 256
_HTTP_PORT, _HTTPS_PORT = 80, 443
_BUFFERED_BYTES_MAX: Final = 1 << 20
_DEAD_PEER_TIMEOUT_S: Final = 20
_ERROR_STATUS_MIN: Final = 300
ConnectionT = TypeVar("ConnectionT", bound="_Connection")
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Request(NamedTuple):
    """A request. `path` includes the query string."""

    method: str
    path: str
    body: bytes = b""
    media_type: str = "application/json"
    accept: str = "*/*"
    authorization: str = ""
    """The `Authorization` header, for requests without a bearer token."""
    headers: tuple[tuple[str, str], ...] = ()


class Response(NamedTuple):
    """The status code and body of a response."""

    status: int
    body: bytes


class HttpClient:
    """Sends requests to one server, or to the first reachable one of a failover list."""

    def __init__(self, destination: Destination, tunnel: socket.socket | None = None) -> None:
        """`tunnel` is a connected Unix socket that leads to the server, for a single connection."""
        self._tunnel = tunnel
        self._is_tunnel_used = False
        self._destination = destination
        name = destination.name or destination.host
        host = name if ":" not in name else f"[{name}]"
        authority = host if destination.port is None else f"{host}:{destination.port}"
        self._headers = [("host", authority), ("user-agent", "decube")]
        self._target_prefix = destination.base
        if destination.proxy and destination.context is None:
            # Plain HTTP needs no tunnel: the proxy forwards requests that have an absolute URL.
            self._target_prefix = f"http://{authority}{destination.base}"
            self._headers += _proxy_headers(destination.proxy)
        self._idle: list[_Connection] = []

    async def send(self, request: Request, *, token: str, timeout_s: float) -> Response:
        """Send a request, and return the response whatever its status. Raises `Unavailable`."""
        message, server = self._encode_request(request, token), self._current_server()
        try:
            with self._translate_errors():
                async with asyncio.timeout(timeout_s):
                    response = await self._send_on_any_connection(message)
        except Unavailable:
            self._switch_away_from(server)
            raise
        if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
            self._switch_away_from(server)
        elif response.status == HTTPStatus.UNAUTHORIZED:
            # A connection keeps the certificate of its handshake, even after that has expired.
            self.close()
        return response

    @asynccontextmanager
    async def stream(
        self, path: str, *, token: str, idle_timeout_s: float, accept: str = "*/*"
    ) -> AsyncGenerator[tuple[Response, AsyncIterator[list[bytes]]]]:
        """GET a streaming response, and yield its body as batches of non-empty lines."""
        request = Request("GET", path, accept=accept)
        opened = self.stream_bytes(request, token=token, idle_timeout_s=idle_timeout_s)
        async with opened as (response, chunks):
            yield response, split_lines(chunks)

    @asynccontextmanager
    async def stream_bytes(
        self, request: Request, *, token: str, idle_timeout_s: float
    ) -> AsyncGenerator[tuple[Response, AsyncIterator[bytes]]]:
        """Open a streaming response, and yield its status and the chunks of its body.

        The body of an error is in the `Response` instead. Raises `Unavailable` if the connection
        breaks or is idle for too long.
        """
        with self._translate_errors():
            connection = await self._open_connection(_StreamingConnection())
            failover, server = self._destination.failover, connection.server
            with closing(connection), ExitStack() as stack:
                if failover is not None and server is not None:
                    stack.enter_context(failover.aborting_on_failure(server, connection.close))
                async with asyncio.timeout(idle_timeout_s):
                    response = await connection.exchange(self._encode_request(request, token))
                if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    self._switch_away_from(server)
                yield response, self._read_chunks(connection, idle_timeout_s)

    async def select_server(self, probe: Request, *, timeout_s: float) -> None:
        """Prefer the first server that responds to a probe with success, if there is a choice."""
        failover = self._destination.failover
        for _ in failover.all() if failover is not None and self.can_fail_over else ():
            try:
                status = (await self.send(probe, token="", timeout_s=timeout_s)).status
            except Unavailable:
                return  # the next request reports it
            if is_success(status):
                return
            if status != HTTPStatus.SERVICE_UNAVAILABLE:  # `send` has done it then
                self._switch_away_from(self._current_server())

    @property
    def has_idle_connection(self) -> bool:
        """Whether a connection was kept for the next request."""
        return bool(self._idle)

    @property
    def can_fail_over(self) -> bool:
        """Whether there is more than one server."""
        failover = self._destination.failover
        return failover is not None and len(failover.all()) > 1

    @asynccontextmanager
    async def upgrade(
        self, request: Request, *, token: str, timeout_s: float
    ) -> AsyncGenerator[tuple[Response, Streams | None]]:
        """Request another protocol; yield the response, and the connection if the server agrees.

        Raises `Unavailable`.
        """
        connection = _UpgradableConnection()
        try:
            with self._translate_errors():
                async with asyncio.timeout(timeout_s):
                    await self._open_connection(connection)
                    response = await connection.exchange(self._encode_request(request, token))
            yield response, connection.streams
        finally:
            connection.close()

    def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            self._idle.pop().close()

    def _encode_request(self, request: Request, token: str) -> bytes:
        headers = [
            *self._headers,
            *request.headers,
            ("accept", request.accept),
            ("content-type", request.media_type),
            ("content-length", str(len(request.body))),
        ]
        if authorization := f"Bearer {token}" if token else request.authorization:
            headers.append(("authorization", authorization))
        target = self._target_prefix + request.path
        return encode_request_head(request.method, target, headers) + request.body

    async def _send_on_any_connection(self, message: bytes) -> Response:
        while self._idle:
            connection = self._idle.pop()
            if connection.server != self._current_server():
                connection.close()  # another client of the same list has switched
                continue
            try:
                return await self._send_and_receive(connection, message)
            except OSError:
                continue
        return await self._send_and_receive(await self._open_connection(_Connection()), message)

    async def _send_and_receive(self, connection: _Connection, message: bytes) -> Response:
        try:
            response = await connection.exchange(message)
        except BaseException:
            connection.close()
            raise
        if connection.is_reusable and len(self._idle) < _IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.close()
        return response

    async def _read_chunks(
        self, connection: _StreamingConnection, idle_timeout_s: float
    ) -> AsyncIterator[bytes]:
        with self._translate_errors():
            while True:
                async with asyncio.timeout(idle_timeout_s):
                    chunk = await connection.read()
                if not chunk:
                    return
                yield chunk

    def _current_server(self) -> ServerAddress | None:
        failover = self._destination.failover
        return None if failover is None else failover.all()[0]

    def _switch_away_from(self, server: ServerAddress | None) -> None:
        """Move a server to the end of the failover list. Requests that fail together do it once."""
        failover = self._destination.failover
        if failover is not None and server is not None:
            failover.put_last(server)
            self.close()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Raise socket, TLS and parser errors as `Unavailable`."""
        server = self._current_server() if self.can_fail_over else None
        address = self._destination.address if server is None else Address(*server)
        try:
            yield
        except TimeoutError as error:
            raise Unavailable(f"{address} did not respond in time") from error
        except ssl.SSLError as error:
            raise handshake_error(str(address), error) from error
        except OSError as error:
            raise Unavailable(f"cannot reach {address}: {failure_reason(error)}") from error
        except httptools.HttpParserError as error:
            raise unexpected_response("something that is not HTTP") from error

    async def _open_connection(self, connection: ConnectionT) -> ConnectionT:
        destination, timeout_s = self._destination, self._destination.connect_timeout_s
        if (failover := destination.failover) is None:
            port = destination.port or (_HTTPS_PORT if destination.context else _HTTP_PORT)
            await self._connect_server(ServerAddress(destination.host, port), connection, timeout_s)
            return connection
        *preferred, last = failover.all()
        for server in preferred:
            try:
                await self._connect_server(server, connection, timeout_s / 3)
            except OSError:  # also a timeout
                continue
            failover.prefer(server)
            connection.server = server
            return connection
        await self._connect_server(last, connection, timeout_s)
        failover.prefer(last)
        connection.server = last
        return connection

    async def _connect_server(
        self, server: ServerAddress, connection: _Connection, timeout_s: float
    ) -> None:
        loop, destination = asyncio.get_running_loop(), self._destination
        tls, name = destination.context, destination.name
        async with asyncio.timeout(timeout_s):
            if self._tunnel is not None:
                if self._is_tunnel_used:
                    raise ConnectionResetError("the connection was closed")
                self._is_tunnel_used = True
                # The transport closes its own copy of the socket, later.
                await loop.create_unix_connection(
                    lambda: connection, sock=self._tunnel.dup(), ssl=tls, server_hostname=name
                )
            elif destination.socket is not None:
                with short_socket_path(destination.socket) as path:
                    await loop.create_unix_connection(lambda: connection, path)
            elif not destination.proxy:
                await loop.create_connection(
                    lambda: connection, *server, ssl=tls, server_hostname=name
                )
            elif tls is None:
                await _connect_to_proxy(destination.proxy, connection)
            else:
                tunnel = await _open_proxy_tunnel(destination.proxy, server)
                transport = await loop.start_tls(
                    tunnel, connection, tls, server_hostname=name or server.host
                )
                connection.connection_made(cast("asyncio.Transport", transport))


async def split_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """Yield the non-empty lines that each chunk completes."""
    partial_line = b""
    async for chunk in chunks:
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        yield [line for line in lines if line]


def enable_keepalive(sock: socket.socket | None) -> None:
    """Enable TCP keepalive, so that an idle connection detects a dead peer."""
    if sock is None or sock.family == socket.AF_UNIX:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _DEAD_PEER_TIMEOUT_S // 2)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _DEAD_PEER_TIMEOUT_S // 4)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _DEAD_PEER_TIMEOUT_S * 1000)


async def _connect_to_proxy(proxy: str, connection: _Connection) -> asyncio.Transport:
    url = urlsplit(proxy)
    is_secure = url.scheme == "https"
    port = url.port or (_HTTPS_PORT if is_secure else _HTTP_PORT)
    transport, _ = await asyncio.get_running_loop().create_connection(
        lambda: connection, url.hostname or "", port, ssl=is_secure or None
    )
    return transport


async def _open_proxy_tunnel(proxy: str, server: ServerAddress) -> asyncio.Transport:
    """Open a tunnel to a server with `CONNECT`."""
    connection, authority = _StreamingConnection(), str(Address(*server))
    transport = await _connect_to_proxy(proxy, connection)
    headers = [("host", authority), *_proxy_headers(proxy)]
    is_open = False
    try:
        response = await connection.exchange(encode_request_head("CONNECT", authority, headers))
        is_open = is_success(response.status)
    finally:
        if not is_open:
            connection.close()
    if not is_open:
        raise ConnectionError(f"the proxy responded with status {response.status}")
    return transport


def _proxy_headers(proxy: str) -> list[tuple[str, str]]:
    """Return `Proxy-Authorization` if the URL of a proxy contains credentials."""
    url = urlsplit(proxy)
    if url.username is None:
        return []
    credentials = f"{unquote(url.username)}:{unquote(url.password or '')}".encode()
    return [("proxy-authorization", f"Basic {base64.b64encode(credentials).decode()}")]


class _Connection(asyncio.Protocol):
    """A connection with one request at a time. httptools calls the `on_*` methods."""

    def __init__(self) -> None:
        self.is_reusable = False
        self.server: ServerAddress | None = None
        """The entry of the failover list that it leads to."""
        self._parser = httptools.HttpResponseParser(self)
        self._response: asyncio.Future[Response] | None = None
        self._body: list[bytes] = []
        self._transport: asyncio.Transport | None = None

    async def exchange(self, message: bytes) -> Response:
        """Send a request and return its response. Raises `OSError` and `HttpParserError`."""
        if self._transport is None or self._transport.is_closing():
            raise ConnectionResetError("the connection was closed")
        self._response = asyncio.get_running_loop().create_future()
        self._transport.write(message)
        return await self._response

    def close(self) -> None:
        """Abort the connection."""
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        enable_keepalive(transport.get_extra_info("socket"))

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError as error:
            self._fail_request(error)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None  # The idle pool would keep the buffers of its TLS session.
        self._fail_request(exc or ConnectionResetError("the connection was closed"))

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        response = Response(self._parser.get_status_code(), b"".join(self._body))
        self._body.clear()
        self.is_reusable = self._parser.should_keep_alive()
        self._resolve_response(response)

    def _resolve_response(self, response: Response) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(response)

    def _fail_request(self, error: Exception) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(error)


class _StreamingConnection(_Connection):
    """A connection for one streaming response. A slow reader applies backpressure."""

    def __init__(self) -> None:
        super().__init__()
        self._buffer: list[bytes] = []
        self._buffered_bytes = 0
        self._is_readable = asyncio.Event()
        self._error: Exception | None = None
        self._is_complete = False

    async def read(self) -> bytes:
        """Return the bytes received since the last call, or b"" at the end. Raises `OSError`."""
        await self._is_readable.wait()
        chunk = b"".join(self._buffer)
        self._buffer.clear()
        self._buffered_bytes = 0
        if not chunk and self._error is not None and not self._is_complete:
            raise self._error
        if self._error is None and not self._is_complete:
            self._is_readable.clear()
            if self._transport is not None:
                self._transport.resume_reading()
        return chunk

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) < _ERROR_STATUS_MIN:
            self._resolve_response(Response(status, b""))

    def on_body(self, body: bytes) -> None:
        if self._parser.get_status_code() >= _ERROR_STATUS_MIN:
            super().on_body(body)
            return
        self._buffer.append(body)
        self._buffered_bytes += len(body)
        self._is_readable.set()
        if self._buffered_bytes > _BUFFERED_BYTES_MAX and self._transport is not None:
            self._transport.pause_reading()

    def on_message_complete(self) -> None:
        self._is_complete = True
        self._is_readable.set()
        super().on_message_complete()

    def _fail_request(self, error: Exception) -> None:
        self._error = error
        self._is_readable.set()
        super()._fail_request(error)


class _UpgradableConnection(_Connection):
    """A connection that becomes a pair of streams after the response 101."""

    def __init__(self) -> None:
        super().__init__()
        self.streams: Streams | None = None

    def data_received(self, data: bytes) -> None:
        try:
            super().data_received(data)
        except httptools.HttpParserUpgrade as upgrade:
            transport, reader = cast("asyncio.Transport", self._transport), asyncio.StreamReader()
            protocol = asyncio.StreamReaderProtocol(reader)
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            reader.feed_data(data[upgrade.args[0] :])
            _allow_stalled_peer(transport.get_extra_info("socket"))
            loop = asyncio.get_running_loop()
            self.streams = reader, asyncio.StreamWriter(transport, protocol, reader, loop)


def _allow_stalled_peer(sock: socket.socket | None) -> None:
    """Lift `TCP_USER_TIMEOUT`, which also drops a living peer that does not read for a while."""
    if sock is not None and sock.family != socket.AF_UNIX and hasattr(socket, "TCP_USER_TIMEOUT"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)
