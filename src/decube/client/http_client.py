"""An HTTP/1.1 client for asyncio, with a connection pool and failover.

A request that fails on an idle connection, which the server may just have closed, is sent again on
a new one. So requests must be safe to repeat, unless `repeats_writes` is off.
"""

from __future__ import annotations

import asyncio
import ssl
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.client.http_connection import ConnectionPool, connect
from decube.client.responses import decompress_body, failure_reason, unexpected_response
from decube.client.tls import handshake_error
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.http.async_connections import route_request
from decube.kit.http.messages import MalformedMessage, encode_request_head, is_success
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterator
    from contextlib import AbstractContextManager

    from decube.client.destination import Destination, ServerAddress
    from decube.kit.clock import Clock
    from decube.kit.http.async_connections import Connection, Streams

_IDLE_CONNECTIONS_MAX: Final = 256
_SPARE_CONNECTION_S_MAX: Final = 8.0
"""After a burst, or a slow server, thousands of agents must not keep all of its connections."""
_STREAM_OPEN_TIMEOUT_S: Final = 60.0
"""Also a stream that may be idle forever, such as a log, sends its status at once."""
_UNKNOWN_RESULT_HINT: Final = "it may have executed the request: check that before you repeat it"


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
    """The status code and body of a response, and its `Warning` headers unless it is a stream."""

    status: int
    body: bytes
    warnings: tuple[str, ...] = ()


class HttpClient:
    """Sends requests to one server, or to the first reachable one of a failover list."""

    def __init__(
        self, destination: Destination, *, repeats_writes: bool = True, clock: Clock | None = None
    ) -> None:
        self._destination = destination
        self._repeats_writes = repeats_writes
        self._pool = ConnectionPool(_IDLE_CONNECTIONS_MAX, clock or SystemClock())

    async def send(self, request: Request, *, token: str, timeout_s: float) -> Response:
        """Send a request, and return the response whatever its status. Raises `Unavailable`."""
        request = request._replace(headers=(*request.headers, ("accept-encoding", "gzip")))
        message, server = encode_request(self._destination, request, token), self._current_server()
        may_repeat = self._repeats_writes or request.method == "GET"
        try:
            with self._translate_errors():
                async with asyncio.timeout(timeout_s):
                    response = await self._send_on_any_connection(message, may_repeat=may_repeat)
        except Unavailable as error:
            if not may_repeat and not isinstance(error.__cause__, ConnectionRefusedError):
                error.details = error.details or {"hint": _UNKNOWN_RESULT_HINT}
            self._switch_away_from(server)
            raise
        if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
            self._switch_away_from(server)
        elif response.status == HTTPStatus.UNAUTHORIZED:
            # A connection keeps the certificate of its handshake, even after that has expired.
            self.close()
        return response

    async def send_to(
        self, server: ServerAddress, request: Request, *, token: str, timeout_s: float
    ) -> Response:
        """Like `send`, to one server of the failover list, and without changing their order.

        Uses an idle connection to that server if there is one, and keeps no new one.
        """
        destination = self._destination._replace(host=server.host, port=server.port, failover=None)
        message = encode_request(destination, request, token)
        with translate_errors(Address(*server)):
            async with asyncio.timeout(timeout_s):
                if idle := self._pool.take(server):
                    with suppress(OSError, EOFError):
                        return await self._send_and_release(idle, server, message)
                # Not through the pool, which would take it for a replacement of the idle one.
                with closing(await connect(destination)) as connection:
                    return await _exchange(connection, message)

    @asynccontextmanager
    async def stream(
        self,
        path: str,
        *,
        token: str,
        idle_timeout_s: float,
        accept: str = "*/*",
        headers: tuple[tuple[str, str], ...] = (),
    ) -> AsyncGenerator[tuple[Response, AsyncIterator[list[bytes]]]]:
        """GET a streaming response, and yield its body as batches of non-empty lines."""
        request = Request("GET", path, accept=accept, headers=headers)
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
        message = encode_request(self._destination, request, token)
        failover = self._destination.failover

        async def start(connection: Connection, server: ServerAddress | None) -> Response:
            stack.callback(connection.close)
            if failover is not None and server is not None:
                stack.enter_context(failover.aborting_on_failure(server, connection.close))
            async with asyncio.timeout(min(idle_timeout_s, _STREAM_OPEN_TIMEOUT_S)):
                await connection.send(message)
                body = b"" if is_success(connection.status) else await connection.read_body()
            if connection.status == HTTPStatus.SERVICE_UNAVAILABLE:
                self._switch_away_from(server)
            return Response(connection.status, body)

        with self._translate_errors(), ExitStack() as stack:
            # A watch usually follows a list, whose connection would otherwise stay idle.
            response, server = None, self._current_server()
            connection = self._pool.take(server) if request.method == "GET" else None
            if connection is not None:
                # Only a new connection finds out that its server hangs, and fails over.
                with suppress(OSError, EOFError):
                    async with asyncio.timeout(self._destination.connect_timeout_s / 3):
                        response = await start(connection, server)
            # The certificate of an older connection may have expired.
            if connection is None or response is None or response.status == HTTPStatus.UNAUTHORIZED:
                stack.close()
                connection, server = await self._connect()
                response = await start(connection, server)
            yield response, self._read_chunks(connection, idle_timeout_s)

    async def select_server(self, probe: Request, *, timeout_s: float) -> bool:
        """Of several servers, prefer the first that passes a probe. Return whether one did."""
        failover = self._destination.failover
        for _ in failover.all() if failover is not None and self.can_fail_over else ():
            try:
                status = (await self.send(probe, token="", timeout_s=timeout_s)).status
            except Unavailable:
                return False  # the next request reports it
            if is_success(status):
                return True
            if status != HTTPStatus.SERVICE_UNAVAILABLE:  # `send` has done it then
                self._switch_away_from(self._current_server())
        return False

    @contextmanager
    def failing_over_on(self, error: type[Exception]) -> Iterator[None]:
        """Make the next request try another server if the block raises this error."""
        server = self._current_server()
        try:
            yield
        except error:
            self._switch_away_from(server)
            raise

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
        with ExitStack() as stack:
            with self._translate_errors():
                async with asyncio.timeout(timeout_s):
                    connection, _ = await self._connect()
                    stack.callback(connection.close)
                    await connection.send(encode_request(self._destination, request, token))
                    body = b"" if connection.streams else await connection.read_body()
            yield Response(connection.status, body), connection.streams

    def close(self) -> None:
        """Close the idle connections."""
        self._pool.close_idle_connections()

    async def _send_on_any_connection(self, message: bytes, *, may_repeat: bool) -> Response:
        while idle := self._pool.take(server := self._current_server()):
            if may_repeat:
                with suppress(OSError, EOFError):
                    return await self._send_and_release(idle, server, message)
            elif idle.has_pending_input():
                idle.close()
            else:
                return await self._send_and_release(idle, server, message)
        self.close()  # Any that remain lead to a server from which another client has switched.
        return await self._send_and_release(*await self._connect(), message)

    async def _send_and_release(
        self, connection: Connection, server: ServerAddress | None, message: bytes
    ) -> Response:
        try:
            return await _exchange(connection, message)
        finally:
            self._pool.release(connection, server)
            self._pool.close_idle_connections(_SPARE_CONNECTION_S_MAX)

    async def _read_chunks(
        self, connection: Connection, idle_timeout_s: float
    ) -> AsyncIterator[bytes]:
        chunks = connection.chunks()
        with self._translate_errors():
            while True:
                async with asyncio.timeout(idle_timeout_s):
                    chunk = await anext(chunks, b"")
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

    def _translate_errors(self) -> AbstractContextManager[None]:
        server = self._current_server() if self.can_fail_over else None
        return translate_errors(self._destination.address if server is None else Address(*server))

    async def _connect(self) -> tuple[Connection, ServerAddress | None]:
        """Return a new connection, and the entry of the failover list that it leads to."""
        if (failover := self._destination.failover) is None:
            return await connect(self._destination), None

        async def connect_to(server: ServerAddress, timeout_s: float) -> Connection:
            destination = self._destination._replace(
                host=server.host, port=server.port, connect_timeout_s=timeout_s
            )
            connection = await connect(destination)
            failover.prefer(server)
            return connection

        *preferred, last = failover.all()
        for server in preferred:
            with suppress(OSError, EOFError):  # also a timeout
                return await connect_to(server, self._destination.connect_timeout_s / 3), server
        return await connect_to(last, self._destination.connect_timeout_s), last


async def _exchange(connection: Connection, message: bytes) -> Response:
    await connection.send(message)
    body, encoding = await connection.read_body(), connection.header("content-encoding")
    warnings = tuple(value for name, value in connection.headers if name == "warning")
    return Response(connection.status, decompress_body(body, encoding), warnings)


def encode_request(destination: Destination, request: Request, token: str = "") -> bytes:
    """Return the head and body of a request."""
    name = destination.name or destination.host
    host = name if ":" not in name else f"[{name}]"
    authority = host if destination.port is None else f"{host}:{destination.port}"
    target = destination.base + request.path
    headers = [("host", authority), ("user-agent", "decube")]
    if destination.proxy and destination.context is None:
        target, for_proxy = route_request(authority, target, destination.proxy)
        headers += for_proxy
    headers += [
        *request.headers,
        ("accept", request.accept),
        ("content-type", request.media_type),
        ("content-length", str(len(request.body))),
    ]
    if authorization := f"Bearer {token}" if token else request.authorization:
        headers.append(("authorization", authorization))
    return encode_request_head(request.method, target, headers) + request.body


@contextmanager
def translate_errors(address: Address | str) -> Iterator[None]:
    """Raise socket, TLS and parser errors as `Unavailable`."""
    try:
        yield
    except TimeoutError as error:
        raise Unavailable(f"{address} did not respond in time") from error
    except ssl.SSLError as error:
        raise handshake_error(str(address), error) from error
    except (OSError, EOFError) as error:
        raise Unavailable(f"cannot reach {address}: {failure_reason(error)}") from error
    except MalformedMessage as error:
        raise unexpected_response("something that is not HTTP") from error


async def split_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """Yield the non-empty lines that each chunk completes."""
    partial_line = b""
    async for chunk in chunks:
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        yield [line for line in lines if line]
