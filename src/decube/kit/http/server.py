"""A small HTTP server for a few short requests.

httptools parses them: it is a dependency already, and takes 0.2 MB of memory. uvicorn takes 4 MB,
a tenth of what a manager may have, and the standard library's server needs a thread for each
request.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

import httptools
import msgspec
import structlog

from decube.kit.errors import DecubeError, Internal, Unavailable, mapping_of

CONNECTIONS_MAX: Final = 100
REQUEST_BYTES_MAX: Final = 64 << 10
# For the whole request, and for the time between two.
REQUEST_S_MAX: Final = 60.0
_PIECE_BYTES: Final = 16 << 10
_JSON: Final = "application/json"
_encode: Final = msgspec.json.Encoder(enc_hook=str).encode
_log = structlog.get_logger("decube.cluster")


class Request(NamedTuple):
    """A request."""

    method: str
    path: str
    query: Mapping[str, str]
    body: bytes
    # Whether the connection stays open after the response.
    keeps_alive: bool = False


class Response(NamedTuple):
    """A response."""

    status: int = HTTPStatus.OK
    body: bytes = b""
    media_type: str = _JSON
    headers: tuple[tuple[str, str], ...] = ()


# A generator yields lines of JSON, while a long operation runs.
JsonLines = AsyncGenerator[bytes, None]
Handler = Callable[[Request], Awaitable[Response | JsonLines]]


def json_response(value: object, status: int = HTTPStatus.OK) -> Response:
    """Return a value as JSON."""
    return Response(status, _encode(value) + b"\n")


def error_response(error: DecubeError) -> Response:
    """Return an error as all APIs of DeCube do."""
    reply = json_response({"error": error_fields(error)}, mapping_of(error).http_status)
    if isinstance(error, Unavailable):
        return reply._replace(headers=(("Retry-After", str(math.ceil(error.retry_after_s))),))
    return reply


def error_fields(error: DecubeError) -> Mapping[str, object]:
    """Describe an error."""
    return {"code": error.code, "message": error.message, "details": error.details}


class HttpServer:
    """Answers the requests of all connections to one listener."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        self._open: set[asyncio.Task[None] | None] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer the requests of a connection, one after the other."""
        task = asyncio.current_task()
        self._open.add(task)
        try:
            if len(self._open) <= CONNECTIONS_MAX:
                await self._answer_all(reader, writer)
        except (OSError, TimeoutError):
            return
        finally:
            self._open.discard(task)
            writer.close()

    def close(self) -> None:
        """End all connections, also those that wait for a request."""
        for task in self._open:
            if task is not None:
                task.cancel()

    async def _answer_all(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests = _Requests()
        while True:
            try:
                async with asyncio.timeout(REQUEST_S_MAX):
                    request = await requests.next(reader)
            except _Malformed as error:
                refusal = {"error": {"code": "invalid", "message": str(error), "details": {}}}
                await _write(writer, json_response(refusal, HTTPStatus.BAD_REQUEST), keep=False)
                return
            if request is None:
                return
            reply = await self._answer(request)
            if not isinstance(reply, Response):
                await _write_lines(writer, reply)
                return
            await _write(writer, reply, keep=request.keeps_alive, has_body=request.method != "HEAD")
            if not request.keeps_alive:
                return

    async def _answer(self, request: Request) -> Response | JsonLines:
        try:
            return await self._handler(request)
        except DecubeError as error:
            return error_response(error)
        except Exception as error:  # noqa: BLE001 - the root of a request, which logs it
            _log.exception("a request failed", path=request.path)
            return error_response(Internal(f"{error!r}: the manager's log has the cause"))


class _Malformed(Exception):
    """This is not a request that the server accepts."""


class _Requests:
    """The requests of one connection: the callbacks of httptools."""

    def __init__(self) -> None:
        self._parser = httptools.HttpRequestParser(self)
        self._complete: deque[Request] = deque()
        self._target = b""
        self._body = b""
        self._size = 0

    async def next(self, reader: asyncio.StreamReader) -> Request | None:
        """Return the next request, None at the end. Raises `_Malformed`."""
        while not self._complete:
            piece = await reader.read(_PIECE_BYTES)
            if not piece:
                return None
            self._size += len(piece)
            if self._size > REQUEST_BYTES_MAX:
                raise _Malformed(f"a request has {REQUEST_BYTES_MAX} bytes at most")
            try:
                self._parser.feed_data(piece)
            except httptools.HttpParserUpgrade:
                # Such as of curl --http2: the request is answered with HTTP/1.1.
                continue
            except httptools.HttpParserError as error:
                raise _Malformed(f"this is not a request of HTTP: {error}") from error
        return self._complete.popleft()

    def on_message_begin(self) -> None:
        self._target = self._body = b""

    def on_url(self, url: bytes) -> None:
        self._target += url

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self._size = 0
        parts = urlsplit(self._target.decode("latin-1"))
        self._complete.append(
            Request(
                method=self._parser.get_method().decode("ascii"),
                path=parts.path.rstrip("/") or "/",
                query=dict(parse_qsl(parts.query, keep_blank_values=True)),
                body=self._body,
                keeps_alive=self._parser.should_keep_alive() and not self._parser.should_upgrade(),
            )
        )


async def _write(
    writer: asyncio.StreamWriter, reply: Response, *, keep: bool, has_body: bool = True
) -> None:
    lines = [
        _status_line(reply.status),
        f"Content-Type: {reply.media_type}",
        f"Content-Length: {len(reply.body)}",
        f"Connection: {'keep-alive' if keep else 'close'}",
        *(f"{name}: {value}" for name, value in reply.headers),
    ]
    head = "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n"
    writer.write(head + reply.body if has_body else head)
    await writer.drain()


async def _write_lines(writer: asyncio.StreamWriter, lines: JsonLines) -> None:
    """Write lines until they end, and close the connection."""
    head = f"{_status_line(HTTPStatus.OK)}\r\nContent-Type: application/jsonl\r\n"
    writer.write(head.encode() + b"Connection: close\r\n\r\n")
    async with contextlib.aclosing(lines):
        async for line in lines:
            writer.write(line + b"\n")
            await writer.drain()


def _status_line(status: int) -> str:
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}"
