"""HTTP/1.1 for asyncio, with connections that are used again.

A request that fails on an idle connection, which the server has just closed, is sent again on a new
one. So only requests that may be repeated belong here.
"""

from __future__ import annotations

import asyncio
import ssl
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

import httptools

from decube.client.connections import Connection, ResponseStream
from decube.client.places import Place
from decube.client.responses import not_a_server, reason_of
from decube.client.tls import refused_handshake
from decube.kit.errors import Unavailable
from decube.kit.unix_sockets import short_address

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Iterator
    from socket import socket

    from decube.client.connections import Answer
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

    async def send(self, request: Request, *, token: str, timeout_s: float) -> Answer:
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

    async def _answer(self, message: bytes) -> Answer:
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
    ) -> AsyncGenerator[tuple[Answer, AsyncIterator[list[bytes]]]]:
        """Open a response that grows: its status, and its lines as they arrive, without empty ones.

        The body of an error is in the answer. A silence or a broken connection raises
        `Unavailable`.
        """
        message = self._message(Request("GET", path, accept=accept), token)
        with self._failures():
            connection = await self._connect(ResponseStream())
            try:
                async with asyncio.timeout(silence_s_max):
                    answer = await connection.exchange(message)
                if answer.status == _UNAVAILABLE:
                    self._turn_away()
                yield answer, self._lines(connection, silence_s_max)
            finally:
                connection.close()

    async def _lines(
        self, connection: ResponseStream, silence_s_max: float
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
            raise refused_handshake(self._to.address, error) from error
        except OSError as error:
            raise Unavailable(f"cannot reach {self._to.address}: {reason_of(error)}") from error
        except httptools.HttpParserError as error:
            raise not_a_server("with something that is not HTTP") from error

    async def _exchange(self, connection: Connection, message: bytes) -> Answer:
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
            place = Place(to.host, to.port or _PORTS[to.context is None])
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
        self, place: Place, connection: C, timeout_s: float = _CONNECT_S_MAX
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
