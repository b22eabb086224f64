"""The Rust core's gRPC client as awaitables, for one event loop.

Its thread does the I/O and enforces deadlines. Each task has a ticket, and one wake-up of the loop
delivers all outcomes that have arrived. Cancelling a caller cancels its call. Nothing is retried.
"""

from __future__ import annotations

import asyncio
import itertools
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import msgspec
from google.protobuf.message import DecodeError

from decube import _native
from decube.kit.errors import NOT_SENT, Closed, Unavailable, require
from decube.kit.flusher import Flusher
from decube.kit.grpc.status import RpcError, StatusCode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

Channel = _native.GrpcChannel


class ConnectOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The server of a connection. `timeout_s` applies to each of the host's addresses."""

    host: str
    port: int
    tls: _native.TlsConnector | None = None
    server_name: str | None = None
    timeout_s: float = 20.0
    keep_alive_interval_s: float = 300.0
    """By default, gRPC servers disconnect a client that pings more often."""
    keep_alive_timeout_s: float = 20.0


class Call(msgspec.Struct, frozen=True):
    """The start of a call: its method's path, and its first message."""

    path: str
    message: bytes
    metadata: tuple[tuple[str, str], ...]
    timeout_s: float | None
    response_bytes_max: int = 2**31 - 1
    """By default the limit of protobuf, which etcd's responses may reach."""


class Transport:
    """Connections and their calls. Its methods raise `RpcError` and `Closed`."""

    def __init__(self, name: str) -> None:
        """`name` is the subject of error messages, such as "the store"."""
        self._name = name
        self._loop = asyncio.get_running_loop()
        self._client = _native.GrpcClient()
        self._flusher = Flusher(self._client.flush)
        self._tickets = itertools.count(1)
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._streams: dict[int, Stream[Any]] = {}
        self._is_closed = False
        self._loop.add_reader(self._client.fileno(), self._dispatch_outcomes)

    async def connect(self, options: ConnectOptions) -> Channel:
        """Return a new connection, on which the server has responded."""
        ticket = self._next_ticket()
        channel: Channel = await self._wait_for_outcome(
            ticket, self._client.connect(ticket, options)
        )
        return channel

    async def connect_unix(self, socket: Path, timeout_s: float) -> Channel:
        """Return a new connection to a Unix socket, on which the server has responded."""
        ticket = self._next_ticket()
        task = self._client.connect_unix(ticket, socket, timeout_s)
        channel: Channel = await self._wait_for_outcome(ticket, task)
        return channel

    async def unary[Response](
        self, channel: Channel, call: Call, decode: Callable[[bytes], Response]
    ) -> tuple[Response, list[tuple[str, str]]]:
        """Make a unary call, and return the response with its initial metadata."""
        ticket = self._next_ticket()
        task = self._client.unary(ticket, channel, msgspec.structs.astuple(call))
        message, metadata = await self._wait_for_outcome(ticket, task)
        return _decode_response(decode, message), metadata

    async def repeat(self, channel: Channel, call: Call, count: int) -> None:
        """Make a unary call many times, many at once. The timeout applies to each next response."""
        ticket = self._next_ticket()
        task = self._client.repeat(ticket, channel, msgspec.structs.astuple(call), count)
        await self._wait_for_outcome(ticket, task)

    @contextmanager
    def stream[Response](
        self,
        channel: Channel,
        call: Call,
        decode: Callable[[bytes], Response],
        *,
        is_bidirectional: bool = True,
    ) -> Iterator[Stream[Response]]:
        """Open a stream, which is cancelled at the end of the block."""
        ticket = self._next_ticket()
        task, controls = self._client.stream(
            ticket, channel, msgspec.structs.astuple(call), is_bidirectional
        )
        stream = self._streams[ticket] = Stream(controls, decode)
        try:
            yield stream
        finally:
            del self._streams[ticket]
            task.cancel()

    def close(self) -> None:
        """Close all connections; calls in progress raise `Closed`. Idempotent."""
        if self._is_closed:
            return
        self._is_closed = True
        self._loop.remove_reader(self._client.fileno())
        self._client.close()
        self._dispatch_outcomes()
        for ticket in (*self._pending, *self._streams):
            self._deliver(ticket, Closed(f"{self._name} was closed during the call"))

    def _next_ticket(self) -> int:
        """Return the ticket for a task, which starts with the others of this loop iteration."""
        if self._is_closed:
            raise Closed(f"{self._name} is closed", reason=NOT_SENT)
        require(
            asyncio.get_running_loop() is self._loop,
            f"{self._name} belongs to another event loop: connect again in this one",
        )
        self._flusher.flush_soon()
        return next(self._tickets)

    async def _wait_for_outcome(self, ticket: int, task: _native.GrpcTask) -> Any:  # noqa: ANN401 - any outcome
        self._pending[ticket] = self._loop.create_future()
        try:
            return await self._pending[ticket]
        except asyncio.CancelledError:
            task.cancel()
            raise
        finally:
            del self._pending[ticket]

    def _dispatch_outcomes(self) -> None:
        for ticket, outcome in self._client.take():
            if isinstance(outcome, _native.GrpcError):
                code, message, maybe_sent = outcome.args
                self._deliver(ticket, RpcError(code, message, maybe_sent=maybe_sent))
            else:
                self._deliver(ticket, outcome)

    def _deliver(self, ticket: int, outcome: object) -> None:
        if (stream := self._streams.get(ticket)) is not None:
            stream.deliver(outcome)
        elif (future := self._pending.get(ticket)) is not None and not future.done():
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)


class Stream[Response]:
    """An open stream. While nobody reads it, flow control stops the server."""

    def __init__(self, controls: _native.GrpcStream, decode: Callable[[bytes], Response]) -> None:
        self._controls = controls
        self._decode = decode
        self._unread: list[bytes] = []
        self._has_ended = False
        self._error: Exception | None = None
        self._changed = asyncio.Event()

    def send_unless_blocked(self, message: bytes) -> None:
        """Send a message whose loss is harmless: it is dropped if the server does not read."""
        self._controls.send_unless_blocked(message)

    async def read(self) -> list[Response]:
        """Return all unread responses, at least one. Raises `Unavailable` after the last."""
        if responses := await self.read_until_end():
            return responses
        raise Unavailable("the server ended the stream")

    async def read_until_end(self) -> list[Response]:
        """Like `read`, for a stream that may end: there are no responses after the last."""
        while not (self._unread or self._has_ended):
            if self._error is not None:
                raise self._error
            self._changed.clear()
            await self._changed.wait()
        messages, self._unread = self._unread, []
        self._controls.mark_read()
        return [_decode_response(self._decode, message) for message in messages]

    def deliver(self, outcome: object) -> None:
        """Add a message, or end the stream. Only the transport calls this."""
        if isinstance(outcome, bytes):
            self._unread.append(outcome)
        elif isinstance(outcome, Exception):
            self._error = outcome
        else:
            self._has_ended = True
        self._changed.set()


def _decode_response[Response](decode: Callable[[bytes], Response], message: bytes) -> Response:
    try:
        return decode(message)
    except (DecodeError, ValueError) as error:
        raise RpcError(StatusCode.INTERNAL, f"the response is malformed: {error}") from error
