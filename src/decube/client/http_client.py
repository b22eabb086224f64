"""HTTP/1.1 for asyncio, with connections that are used again.

A request that fails on an idle connection, which the server has just closed, is sent again on a new
one. So only requests that may be repeated belong here.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import asynccontextmanager, contextmanager
from socket import socket
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar, cast

import httptools

from decube.client.failover import ServerAddress
from decube.client.responses import failure_reason, unexpected_response
from decube.client.tls import handshake_error
from decube.kit.errors import Unavailable
from decube.kit.unix_sockets import short_address

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterator

    from decube.client.rest import Destination

_IDLE_MAX: Final = 256
_PORTS: Final = (443, 80)
_CONNECT_S_MAX: Final = 10.0
_UNAUTHORIZED: Final = 401
_UNAVAILABLE: Final = 503
C = TypeVar("C", bound=Connection)


class Request(NamedTuple):
    """A request; `path` includes the query."""

    method: str
    path: str
    body: bytes = b""
    media_type: str = "application/json"
    accept: str = "*/*"


class HttpClient:
    """Sends requests to one server."""

    def __init__(self, destination: Destination, tunnel: socket | None = None) -> None:
        """With `tunnel`, one connection uses this Unix socket, which leads to the server."""
        self._tunnel = tunnel
        self._to = destination
        name = destination.name or destination.host
        host = name if ":" not in name else f"[{name}]"
        port = "" if destination.port is None else f":{destination.port}"
        self._host = f"{host}{port}"
        self._idle: list[Connection] = []

    async def send(self, request: Request, *, token: str, timeout_s: float) -> Response:
        """Return the response. Raises `Unavailable`."""
        message = self._message(request, token)
        try:
            with self._failures():
                async with asyncio.timeout(timeout_s):
                    answer = await self._answer(message)
        except Unavailable:
            self._turn_away()
            raise
        if answer.status == _UNAVAILABLE:
            self._turn_away()
        elif answer.status == _UNAUTHORIZED:
            # A connection keeps the certificate of its handshake, even after that has expired.
            self.close()
        return answer

    async def _answer(self, message: bytes) -> Response:
        while self._idle:
            try:
                return await self._exchange(self._idle.pop(), message)
            except OSError:
                continue
        return await self._exchange(await self._connect(Connection()), message)

    def _turn_away(self) -> None:
        """Use another one of several servers from now on: this one cannot work."""
        if (places := self._to.places) is not None:
            places.put_last(places.all()[0])
            self.close()

    @asynccontextmanager
    async def stream(
        self, path: str, *, token: str, silence_s_max: float, accept: str = "*/*"
    ) -> AsyncGenerator[tuple[Response, AsyncIterator[list[bytes]]]]:
        """Open a response that grows: its status, and its lines as they arrive, without empty ones.

        The body of an error is in the answer. A silence or a broken connection raises
        `Unavailable`.
        """
        message = self._message(Request("GET", path, accept=accept), token)
        with self._failures():
            connection = await self._connect(StreamingConnection())
            try:
                async with asyncio.timeout(silence_s_max):
                    answer = await connection.exchange(message)
                if answer.status == _UNAVAILABLE:
                    self._turn_away()
                yield answer, self._lines(connection, silence_s_max)
            finally:
                connection.close()

    async def _lines(
        self, connection: StreamingConnection, silence_s_max: float
    ) -> AsyncIterator[list[bytes]]:
        rest = b""
        with self._failures():
            while True:
                async with asyncio.timeout(silence_s_max):
                    piece = await connection.read()
                if not piece:
                    return
                *lines, rest = (rest + piece).split(b"\n")
                yield [line for line in lines if line]

    def _message(self, request: Request, token: str) -> bytes:
        authorization = f"authorization: Bearer {token}\r\n" if token else ""
        head = (
            f"{request.method} {self._to.base}{request.path} HTTP/1.1\r\n"
            f"host: {self._host}\r\n{authorization}accept: {request.accept}\r\n"
            f"user-agent: decube\r\ncontent-type: {request.media_type}\r\n"
            f"content-length: {len(request.body)}\r\n\r\n"
        )
        return head.encode("latin-1") + request.body

    @contextmanager
    def _failures(self) -> Iterator[None]:
        """Name the reason for what fails."""
        try:
            yield
        except TimeoutError as error:
            raise Unavailable(f"{self._to.address} did not answer in time") from error
        except ssl.SSLError as error:
            raise handshake_error(self._to.address, error) from error
        except OSError as error:
            raise Unavailable(
                f"cannot reach {self._to.address}: {failure_reason(error)}"
            ) from error
        except httptools.HttpParserError as error:
            raise unexpected_response("with something that is not HTTP") from error

    async def _exchange(self, connection: Connection, message: bytes) -> Response:
        try:
            answer = await connection.exchange(message)
        except BaseException:
            connection.close()
            raise
        if connection.is_reusable and len(self._idle) < _IDLE_MAX:
            self._idle.append(connection)
        else:
            connection.close()
        return answer

    async def _connect(self, connection: C) -> C:
        to = self._to
        if to.places is None:
            place = ServerAddress(to.host, to.port or _PORTS[to.context is None])
            return await self._connect_to(place, connection)
        *others, last = to.places.all()
        for place in others:
            try:
                await self._connect_to(place, connection, _CONNECT_S_MAX / 3)
            except OSError:  # also a timeout
                continue
            to.places.prefer(place)
            return connection
        await self._connect_to(last, connection)
        to.places.prefer(last)
        return connection

    async def _connect_to(
        self, place: ServerAddress, connection: C, timeout_s: float = _CONNECT_S_MAX
    ) -> C:
        loop, to = asyncio.get_running_loop(), self._to
        async with asyncio.timeout(timeout_s):
            if self._tunnel is not None:
                # The transport closes its own copy, at a later time.
                await loop.create_unix_connection(
                    lambda: connection,
                    sock=self._tunnel.dup(),
                    ssl=to.context,
                    server_hostname=to.name,
                )
            elif to.socket is not None:
                with short_address(to.socket) as path:
                    await loop.create_unix_connection(lambda: connection, path)
            else:
                await loop.create_connection(
                    lambda: connection, *place, ssl=to.context, server_hostname=to.name
                )
        return connection

    def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            self._idle.pop().close()


# MERGED HTTP connections for asyncio, each with one request at a time.

_UNREAD_BYTES_MAX: Final = 1 << 20
_ERRORS: Final = 300
_LOSS_S: Final = 20
"""A server that confirms nothing for this time is gone."""


class Response(NamedTuple):
    """A response with any status."""

    status: int
    body: bytes


class Connection(asyncio.Protocol):
    """One connection, with one request at a time."""

    def __init__(self) -> None:
        self.is_reusable = False
        self._parser = httptools.HttpResponseParser(self)
        self._answer: asyncio.Future[Response] | None = None
        self._body: list[bytes] = []
        self._transport: asyncio.Transport | None = None

    async def exchange(self, message: bytes) -> Response:
        """Send a request and return its response. Raises `OSError` and `HttpParserError`."""
        if self._transport is None or self._transport.is_closing():
            raise ConnectionResetError("the connection was closed")
        self._answer = asyncio.get_running_loop().create_future()
        self._transport.write(message)
        return await self._answer

    def close(self) -> None:
        """Close it at once."""
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Note the transport (asyncio)."""
        self._transport = cast("asyncio.Transport", transport)
        enable_keepalive(transport.get_extra_info("socket"))

    def data_received(self, data: bytes) -> None:
        """Parse what arrived (asyncio)."""
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError as error:
            self._fail(error)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the request (asyncio)."""
        self._fail(exc or ConnectionResetError("the connection was closed"))

    def on_body(self, body: bytes) -> None:
        """Keep a part of the body (httptools)."""
        self._body.append(body)

    def on_message_complete(self) -> None:
        """Return the response (httptools)."""
        answer = Response(self._parser.get_status_code(), b"".join(self._body))
        self._body.clear()
        self.is_reusable = self._parser.should_keep_alive()
        if self._answer is not None and not self._answer.done():
            self._answer.set_result(answer)

    def _fail(self, error: Exception) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(error)


def enable_keepalive(connection: socket.socket | None) -> None:
    """Let a connection end when the server's machine vanishes, also while nothing is sent."""
    if connection is None or connection.family == socket.AF_UNIX:
        return
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _LOSS_S // 2)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _LOSS_S // 4)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _LOSS_S * 1000)


class StreamingConnection(Connection):
    """A connection for one response, which is read as it arrives.

    A slow reader slows the server down instead of filling the memory.
    """

    def __init__(self) -> None:
        super().__init__()
        self._unread: list[bytes] = []
        self._unread_bytes = 0
        self._has_more = asyncio.Event()
        self._failure: Exception | None = None
        self._is_complete = False

    async def read(self) -> bytes:
        """Return what arrived since the last call, empty at the end. Raises `OSError`."""
        await self._has_more.wait()
        piece = b"".join(self._unread)
        self._unread.clear()
        self._unread_bytes = 0
        if not piece and self._failure is not None and not self._is_complete:
            raise self._failure
        if self._failure is None and not self._is_complete:
            self._has_more.clear()
            if self._transport is not None:
                self._transport.resume_reading()
        return piece

    def on_headers_complete(self) -> None:
        """Return the status, so that the body can be read (httptools)."""
        status = self._parser.get_status_code()
        if status < _ERRORS and self._answer is not None and not self._answer.done():
            self._answer.set_result(Response(status, b""))

    def on_body(self, body: bytes) -> None:
        """Keep a part of the body (httptools)."""
        if self._parser.get_status_code() >= _ERRORS:
            super().on_body(body)
            return
        self._unread.append(body)
        self._unread_bytes += len(body)
        self._has_more.set()
        if self._unread_bytes > _UNREAD_BYTES_MAX and self._transport is not None:
            self._transport.pause_reading()

    def on_message_complete(self) -> None:
        """Return the response (httptools)."""
        self._is_complete = True
        self._has_more.set()
        super().on_message_complete()

    def _fail(self, error: Exception) -> None:
        self._failure = error
        self._has_more.set()
        super()._fail(error)
