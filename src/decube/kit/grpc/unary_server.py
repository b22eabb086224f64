"""Serves unary gRPC calls on a private Unix socket, for the agent's device plugins and exporters.

The core's HTTP/2 server has the connections. Unlike the gRPC server of `decube.serving`, which
nodes do not import, this has no access control, metrics, streams or compression.
"""

from __future__ import annotations

import asyncio
import struct
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

import structlog
from google.protobuf.message import DecodeError

from decube import _native
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable, Unimplemented
from decube.kit.grpc.status import StatusCode
from decube.kit.net.port_budget import PortBudget
from decube.kit.tasks import wait_until_readable

if TYPE_CHECKING:
    import socket
    from collections.abc import Awaitable, Callable, Mapping

    from google.protobuf.message import Message

    Method = Callable[[bytes], Awaitable[Message]]
    """Decodes a request, and returns the response. Raises `DecubeError`."""

_PREFIX: Final = struct.Struct(">BI")
"""Whether a message is compressed, and its length."""
_REQUEST_BYTES_MAX: Final = 64 << 10
_CALL_S_MAX: Final = 30.0
_CODES: Final[Mapping[type[DecubeError], StatusCode]] = {
    Invalid: StatusCode.INVALID_ARGUMENT,
    NotFound: StatusCode.NOT_FOUND,
    Unavailable: StatusCode.UNAVAILABLE,
    Unimplemented: StatusCode.UNIMPLEMENTED,
}
_log = structlog.get_logger("decube.agent")


class _ConnectionLimits(NamedTuple):
    timeout_s: float = _CALL_S_MAX
    header_bytes_max: int = 16 << 10
    connections_max: int = 256
    streamed_suffixes: tuple[bytes, ...] = ()


class _GrpcLimits(NamedTuple):
    streams_max: int = 32
    stall_timeout_s: float = _CALL_S_MAX
    ping_interval_s: float = 120.0
    ping_timeout_s: float = 60.0


class _ListenerOptions(NamedTuple):
    limits: _ConnectionLimits = _ConnectionLimits()
    budget: PortBudget = PortBudget(16 << 20, 16 << 20, 16 << 20, 256)
    keep_alive_s: float = 90.0
    handshake_timeout_s: float = 15.0
    grpc: _GrpcLimits = _GrpcLimits()


async def serve_unary_calls(listener: socket.socket, methods: Mapping[str, Method]) -> None:
    """Serve methods, by their paths, until cancelled. Raises `OSError`."""
    server = _native.HttpServer.start(_ListenerOptions(), None, listener.fileno(), None)
    has_changed: dict[int, asyncio.Event] = {}

    async def handle(
        number: int, path: str, body: bytes | None, exchange: _native.HttpExchange
    ) -> None:
        async def call() -> Message:
            if (method := methods.get(path)) is None:
                raise Unimplemented(f"unknown method {path}")
            received = body or await _read_body(server, exchange, has_changed[number])
            return await method(_unframe(received))

        try:
            await _respond_with_result(exchange, call())
        finally:
            del has_changed[number]
            server.flush()

    try:
        async with asyncio.TaskGroup() as tasks:
            while True:
                await wait_until_readable(server.fileno())
                requests, changes, _ = server.take()
                for number, scope, body, exchange in requests:
                    has_changed[number] = asyncio.Event()
                    task = handle(number, scope["path"], body, exchange)
                    tasks.create_task(task, name="grpc-call")
                for number in has_changed.keys() & dict(changes):
                    has_changed[number].set()
    finally:
        server.close()


async def _respond_with_result(exchange: _native.HttpExchange, call: Awaitable[Message]) -> None:
    try:
        async with asyncio.timeout(_CALL_S_MAX):
            message = (await call).SerializeToString()
    except DecubeError as error:
        _respond(exchange, _CODES.get(type(error), StatusCode.INTERNAL), error.message)
    except DecodeError:
        _respond(exchange, StatusCode.INVALID_ARGUMENT, "cannot decode the request")
    except TimeoutError:
        _respond(exchange, StatusCode.DEADLINE_EXCEEDED, "the call has taken too long")
    except Exception:  # noqa: BLE001 - the root of the call's task
        _log.exception("a gRPC call failed")
        _respond(exchange, StatusCode.INTERNAL, "see the agent's log")
    else:
        _respond(exchange, 0, "", _PREFIX.pack(0, len(message)) + message)


async def _read_body(
    server: _native.HttpServer, exchange: _native.HttpExchange, has_changed: asyncio.Event
) -> bytes:
    body = b""
    while len(body) <= _REQUEST_BYTES_MAX:
        has_changed.clear()
        received, is_complete = exchange.read()
        server.flush()
        body += received
        if is_complete:
            return body
        if not received:
            await has_changed.wait()
    raise Invalid(f"a request may have at most {_REQUEST_BYTES_MAX} bytes")


def _unframe(body: bytes) -> bytes:
    message = body[_PREFIX.size :]
    if body[: _PREFIX.size] != _PREFIX.pack(0, len(message)):
        raise Invalid("a request must be one uncompressed message")
    return message


def _respond(exchange: _native.HttpExchange, code: int, reason: str, body: bytes = b"") -> None:
    trailers = [(b"grpc-status", b"%d" % code), (b"grpc-message", quote(reason).encode())]
    exchange.start(200, [(b"content-type", b"application/grpc")])
    exchange.finish(body, trailers)
