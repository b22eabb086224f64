"""A small HTTP server for health checks, the kubelet API and the API of an etcd cluster's manager.

httptools parses the requests: it is a dependency already, and takes 0.2 MB of memory. The APIs'
server needs the native core, and the standard library's a thread per request.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

import httptools
import msgspec
import structlog

from decube.kit.errors import DecubeError, Internal, Unavailable, status_codes_for_error
from decube.kit.http.messages import MalformedMessage, encode_response_head
from decube.kit.net.connection_slots import ConnectionSlots, Slot, peer_address

_READ_BYTES: Final = 16 << 10
_JSON: Final = "application/json"
_encode_json: Final = msgspec.json.Encoder(enc_hook=str).encode
_log = structlog.get_logger("decube.http")


class Request(NamedTuple):
    """A request with its complete body."""

    method: str
    path: str
    query: Mapping[str, str]
    body: bytes
    keep_alive: bool = False
    headers: Mapping[str, str] = MappingProxyType({})
    """By lower-case name. Of a repeated header, only the last value."""
    peer_certificate: Mapping[str, Any] | None = None
    """The client's verified certificate, as `ssl` decodes it."""
    peer_address: str = ""
    """The client's IP address."""

    @classmethod
    def parse(cls, method: str, target: str, headers: Mapping[str, str]) -> Request:
        """Return a request without a body. Its path loses any trailing slash."""
        url = urlsplit(target)
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        return cls(method, url.path.rstrip("/") or "/", query, b"", headers=headers)


class Response(NamedTuple):
    """A response with its complete body, or with the length and chunks of a `stream`."""

    status: int = HTTPStatus.OK
    body: bytes = b""
    media_type: str = _JSON
    headers: tuple[tuple[str, str], ...] = ()
    stream: tuple[int, AsyncGenerator[bytes]] | None = None


class ServerLimits(NamedTuple):
    """The limits of one listener.

    `read_timeout_s` covers a request and the idle time before it, and then each write. Above
    `connections_max`, a new connection evicts one that waits for its client.
    """

    request_bytes_max: int
    read_timeout_s: float
    connections_max: int
    keep_alive: bool


API_LIMITS: Final = ServerLimits(64 << 10, 60.0, 100, keep_alive=True)
HEALTH_CHECK_LIMITS: Final = ServerLimits(16 << 10, 5.0, 512, keep_alive=False)

JsonLines = AsyncGenerator[bytes]
"""A streamed response: one JSON document per line, while a long operation runs."""
Handler = Callable[[Request], Awaitable[Response | JsonLines]]


def json_response(value: object, status: int = HTTPStatus.OK) -> Response:
    """Return a response with a JSON body."""
    return Response(status, _encode_json(value) + b"\n")


def error_response(error: DecubeError) -> Response:
    """Return an error in the JSON format that all of DeCube's APIs use."""
    response = json_response(
        {"error": error_fields(error)}, status_codes_for_error(error).http_status
    )
    if isinstance(error, Unavailable):
        return response._replace(headers=(("Retry-After", str(math.ceil(error.retry_after_s))),))
    return response


def error_fields(error: DecubeError) -> Mapping[str, object]:
    """Return the `code`, `message` and `details` of an error."""
    return {"code": error.code, "message": error.message, "details": error.details}


class HttpServer:
    """Serves the ports that it listens on, and the connections that are passed to `serve`."""

    def __init__(self, handler: Handler, limits: ServerLimits = API_LIMITS) -> None:
        self._handler = handler
        self._limits = limits
        self._tasks: set[asyncio.Task[None] | None] = set()
        self._slots = ConnectionSlots(limits.connections_max)
        self._listeners: list[asyncio.Server] = []
        self._is_closed = False

    async def listen(self, host: str, port: int) -> int:
        """Serve a TCP port until `close`, and return its number. Raises `OSError`."""
        self._listeners.append(await asyncio.start_server(self.serve, host, port))
        return int(self._listeners[-1].sockets[0].getsockname()[1])

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handle the requests of a connection in order, then close it."""
        task = asyncio.current_task()
        self._tasks.add(task)
        try:
            # The task of a connection that was accepted just before `close` starts after it.
            if not self._is_closed:
                with self._slots.take(peer_address(writer)) as slot:
                    await self._serve_requests(reader, writer, slot)
                    writer.close()
                    async with asyncio.timeout(self._limits.read_timeout_s):
                        await writer.wait_closed()
        except OSError:  # also a timeout or an eviction
            return
        except asyncio.CancelledError:
            if not self._is_closed:  # asyncio's streams log a cancelled task as an error.
                raise
        finally:
            self._tasks.discard(task)
            writer.transport.abort()  # Closing would wait for a client that does not read.

    def close(self) -> None:
        """Close the ports and all connections, including idle ones."""
        self._is_closed = True
        for listener in self._listeners:
            listener.close()
        for task in self._tasks:
            if task is not None:
                task.cancel()

    async def _serve_requests(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, slot: Slot
    ) -> None:
        parser = _RequestParser(self._limits.request_bytes_max)
        timeout_s, keep_alive = self._limits.read_timeout_s, True
        while keep_alive:
            try:
                async with asyncio.timeout(timeout_s):
                    request = await parser.read(reader)
            except MalformedMessage as error:
                body = {"error": {"code": "invalid", "message": str(error), "details": {}}}
                rejection = json_response(body, HTTPStatus.BAD_REQUEST)
                await _write(writer, _encode_response(rejection, keep_alive=False), timeout_s)
                return
            if request is None:
                return
            request = request._replace(
                peer_certificate=writer.get_extra_info("peercert"), peer_address=slot.address
            )
            with self._slots.busy(slot):
                response = await self._handle_request(request)
                if not isinstance(response, Response):
                    await _stream_json_lines(writer, response, timeout_s)
                    return
                if response.stream is not None and request.method != "HEAD":
                    await _write(writer, _encode_response(response, keep_alive=False), timeout_s)
                    await _stream_chunks(writer, response.stream[1], timeout_s)
                    return
            keep_alive = request.keep_alive and self._limits.keep_alive
            has_body = request.method != "HEAD"
            encoded = _encode_response(response, keep_alive=keep_alive, has_body=has_body)
            await _write(writer, encoded, timeout_s)

    async def _handle_request(self, request: Request) -> Response | JsonLines:
        try:
            return await self._handler(request)
        except DecubeError as error:
            return error_response(error)
        except Exception as error:  # noqa: BLE001 - the root of a request, which logs it
            _log.exception("a request failed", path=request.path)
            return error_response(Internal(f"{error!r}: the server's log has the cause"))


class _RequestParser:
    """Parses the requests of one connection. httptools calls the `on_*` methods."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._parser = httptools.HttpRequestParser(self)
        self._complete: deque[Request] = deque()
        self._target = b""
        self._headers: dict[str, str] = {}
        self._body = b""
        self._size = 0

    async def read(self, reader: asyncio.StreamReader) -> Request | None:
        """Return the next request, or None at EOF. Raises `MalformedMessage`."""
        while not self._complete:
            chunk = await reader.read(_READ_BYTES)
            if not chunk:
                return None
            self._size += len(chunk)
            if self._size > self._bytes_max:
                raise MalformedMessage(f"a request has {self._bytes_max} bytes at most")
            try:
                self._parser.feed_data(chunk)
            except httptools.HttpParserUpgrade:
                # Ignore upgrades, as from `curl --http2`, and respond with HTTP/1.1.
                continue
            except httptools.HttpParserError as error:
                raise MalformedMessage(f"this is not an HTTP request: {error}") from error
        return self._complete.popleft()

    def on_message_begin(self) -> None:
        self._target = self._body = b""
        self._headers = {}

    def on_url(self, url: bytes) -> None:
        self._target += url

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self._size = 0
        method = self._parser.get_method().decode("ascii")
        request = Request.parse(method, self._target.decode("latin-1"), self._headers)
        keep_alive = self._parser.should_keep_alive() and not self._parser.should_upgrade()
        self._complete.append(request._replace(body=self._body, keep_alive=keep_alive))


def _encode_response(response: Response, *, keep_alive: bool, has_body: bool = True) -> bytes:
    headers = (
        ("Content-Type", response.media_type),
        ("Content-Length", str(response.stream[0] if response.stream else len(response.body))),
        ("Connection", "keep-alive" if keep_alive else "close"),
        *response.headers,
    )
    head = encode_response_head(response.status, headers)
    return head + response.body if has_body else head


async def _write(writer: asyncio.StreamWriter, content: bytes, timeout_s: float) -> None:
    writer.write(content)
    async with asyncio.timeout(timeout_s):
        await writer.drain()


async def _stream_chunks(
    writer: asyncio.StreamWriter, chunks: AsyncGenerator[bytes], timeout_s: float
) -> None:
    async with contextlib.aclosing(chunks):
        async for chunk in chunks:
            await _write(writer, chunk, timeout_s)


async def _stream_json_lines(
    writer: asyncio.StreamWriter, lines: JsonLines, timeout_s: float
) -> None:
    """Stream JSON lines. Closing the connection ends the body."""
    headers = (("Content-Type", "application/jsonl"), ("Connection", "close"))
    writer.write(encode_response_head(HTTPStatus.OK, headers))
    async with contextlib.aclosing(lines):
        async for line in lines:
            await _write(writer, line + b"\n", timeout_s)
