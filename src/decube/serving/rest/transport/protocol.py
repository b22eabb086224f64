"""HTTP/1.1 with the deadlines and limits that uvicorn's protocol lacks.

* A request must arrive completely within `timeout_s`, or gets a 408. If its path ends with one of
  `streamed_suffixes`, the limit applies to each wait for more bytes instead.
* A client that accepts no bytes for `timeout_s` is disconnected. Slow readers are not, so that a
  watch never ends for this reason.
* The request line and headers have a size limit (431). Bytes that are not HTTP get a 400.
* A connection above `connections_max` gets a 503 and is closed.
* An application can send a complete response with one write. It can abort a response that it
  has started and cannot complete, and can use the connection for another protocol.
* Errors that are sent here, without the application, have a request id and a date, too.

Timers run only for unfinished requests. A request that arrives in one read needs none.
"""

from __future__ import annotations

import socket
import sys
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Any, cast

import httptools
from uvicorn.protocols.http.httptools_impl import STATUS_LINE, HttpToolsProtocol

from decube.serving.rest.errors import error_body
from decube.serving.rest.transport.connection import (
    ABORT,
    IS_CLOSING,
    ON_DISCONNECT,
    RESPOND,
    TAKE_OVER,
    UPGRADE,
    ReceiveQueue,
    peer_extensions,
)
from decube.serving.rest.transport.framing import (
    ProtocolError,
    close_if_required,
    framing_error,
    malformed_request_error,
    needs_closing,
    origin_form,
    without_upgrade,
    write_response,
)

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from uvicorn.config import Config
    from uvicorn.protocols.http.httptools_impl import RequestResponseCycle
    from uvicorn.server import ServerState

    from decube.serving.rest.asgi import ASGIApp
    from decube.serving.rest.transport.framing import HeaderList

RETRY_AFTER_S = 1
TCP_KEEP_ALIVE_IDLE_S = 60


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """The timeouts and limits of connections; see the module's docstring."""

    timeout_s: float
    header_bytes_max: int
    connections_max: int
    new_request_id: Callable[[], str]
    streamed_suffixes: tuple[bytes, ...]


class _AbortParsingError(Exception):
    """Aborts parsing from a callback. httptools turns it into a parser error."""


class BoundedHttpProtocol(HttpToolsProtocol):
    """uvicorn's protocol for one connection, with `ConnectionLimits`."""

    def __init__(
        self,
        limits: ConnectionLimits,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._limits = limits
        self._in_head = True
        self._in_message = False
        self._is_streamed = False
        self._head_bytes = 0
        self._protocol_error: ProtocolError | None = None
        self._request_deadline: asyncio.TimerHandle | None = None
        self._write_deadline: asyncio.TimerHandle | None = None
        self._unwritten = 0
        self._extensions: dict[str, Any] = {}
        self._upgrade = ""
        self._received: asyncio.Queue[bytes] | None = None
        self._on_disconnect: Callable[[], None] | None = None
        self._current_cycle: RequestResponseCycle | None = None

    # The connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept a new connection, unless the limit of open connections is reached."""
        transport = cast("asyncio.Transport", transport)
        if len(self.connections) >= self._limits.connections_max:
            self.transport = transport
            self._respond_and_close(503, "unavailable", "too many connections: try again")
            return
        super().connection_made(transport)
        self._extensions = {
            **peer_extensions(transport),
            ABORT: self._close_when_flushed,
            RESPOND: self._write_response,
            TAKE_OVER: self._hijack_connection,
            IS_CLOSING: transport.is_closing,
            ON_DISCONNECT: self._set_on_disconnect,
        }
        _enable_tcp_keep_alive(transport)
        self._start_request_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the connection's timeouts when it closes."""
        self._cancel_request_timer()
        self._cancel_write_timer()
        self._extensions = {}  # they refer to this connection
        self._enqueue_received_bytes(b"")
        if self._on_disconnect is not None:
            self._on_disconnect()
        super().connection_lost(exc)

    # Reading

    def data_received(self, data: bytes) -> None:
        """Parse received bytes, and set a deadline for the rest of an unfinished request."""
        if self._received is not None:
            self._enqueue_received_bytes(data)
            return
        if self._in_head:
            self._head_bytes += len(data)
        self._unset_keepalive_if_required()
        self._parse_request_bytes(data)
        if self.transport.is_closing():
            return
        if self._in_head and self._head_bytes > self._limits.header_bytes_max:
            self._reject_request(self._headers_too_large())
        elif not self._in_message:
            self._cancel_request_timer()
        else:
            if self._is_streamed:
                self._cancel_request_timer()
            self._start_request_timer()

    def _parse_request_bytes(self, data: bytes) -> None:
        while data:
            try:
                self.parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                # The parser ends such a request before its body. Java's client sends `Upgrade` with
                # each request until it knows that the server has no HTTP/2.
                self._upgrade = dict(self.headers).get(b"upgrade", b"").decode("latin-1")
                head = without_upgrade(self.parser, self.url, self.headers)
                data = head + data[upgrade.args[0] :]
            except httptools.HttpParserError as error:
                self._reject_request(self._protocol_error or malformed_request_error(error))
                return
            else:
                return

    def on_message_begin(self) -> None:
        """Record that a request has started."""
        self._in_message = True
        super().on_message_begin()
        extensions = self._extensions
        if self._upgrade:
            extensions, self._upgrade = {**extensions, UPGRADE: self._upgrade}, ""
        cast("dict[str, Any]", self.scope)["extensions"] = extensions

    def on_headers_complete(self) -> None:
        """Reject oversized headers and unsupported framing, and normalize the request target."""
        size = len(self.url) + sum(map(len, chain.from_iterable(self.headers)))
        version = self.parser.get_http_version()
        error = framing_error(self.parser.get_method(), version, self.headers)
        if size > self._limits.header_bytes_max:
            error = self._headers_too_large()
        if error is not None:
            self._protocol_error = error
            raise _AbortParsingError
        if self.parser.should_upgrade():
            return
        if not self.url.startswith(b"/"):
            self.url = origin_form(self.url, self.headers)
        if version == "1.0":
            self.expect_100_continue = False
        self._in_head = False
        self._is_streamed = self.url.partition(b"?")[0].endswith(self._limits.streamed_suffixes)
        super().on_headers_complete()

    def on_message_complete(self) -> None:
        """Record that the request is complete."""
        if self.parser.should_upgrade():
            return
        self._in_message = False
        self._is_streamed = False
        self._in_head = True
        self._head_bytes = 0
        super().on_message_complete()

    def _start_asgi_task(self, cycle: RequestResponseCycle, app: ASGIApp) -> None:  # type: ignore[override]
        self._current_cycle = cycle
        if needs_closing(cycle):
            app = close_if_required(cycle, app)
        super()._start_asgi_task(cycle, app)  # type: ignore[arg-type]  # the same type, defined twice

    def _write_response(self, status: int, headers: HeaderList, body: bytes) -> bool:
        return self._current_cycle is not None and write_response(
            self._current_cycle, status, headers, body
        )

    def _headers_too_large(self) -> ProtocolError:
        limit = self._limits.header_bytes_max
        return ProtocolError(
            431, "too_large", f"request line and headers have more than {limit} bytes"
        )

    def _reject_request(self, error: ProtocolError) -> None:
        """Send an error and close, but not before the responses to earlier requests."""
        cycle = cast("RequestResponseCycle | None", self.cycle)
        if self._in_head and cycle is not None and not cycle.response_complete:
            cycle.keep_alive = False
        elif self.pipeline:
            self._start_request_timer()
        elif self._is_responding():
            self._close_when_flushed()
        else:
            self._respond_and_close(*error)

    def _on_request_timeout(self) -> None:
        self._request_deadline = None
        if self.transport.is_closing():
            return
        if self._is_streamed and self.flow.read_paused:
            self._start_request_timer()
            return
        if not self._in_message or self._is_responding():
            self._close_when_flushed()
            return
        timeout_s = self._limits.timeout_s
        self._reject_request(
            ProtocolError(408, "timeout", f"the request did not arrive within {timeout_s:g} s")
        )

    def _is_responding(self) -> bool:
        cycle = cast("RequestResponseCycle | None", self.cycle)
        return cycle is not None and cycle.response_started and not cycle.response_complete

    def _start_request_timer(self) -> None:
        if self._request_deadline is None:
            self._request_deadline = self.loop.call_later(
                self._limits.timeout_s, self._on_request_timeout
            )

    def _cancel_request_timer(self) -> None:
        if self._request_deadline is not None:
            self._request_deadline.cancel()
            self._request_deadline = None

    def _set_on_disconnect(self, callback: Callable[[], None] | None) -> None:
        self._on_disconnect = callback

    def _hijack_connection(self) -> asyncio.Queue[bytes]:
        cycle = self.cycle
        cycle.chunked_encoding = False
        # uvicorn compares the body with this length.
        cycle.expected_content_length = sys.maxsize
        self._received = ReceiveQueue(self.flow)
        return self._received

    def _enqueue_received_bytes(self, data: bytes) -> None:
        if self._received is None:
            return
        self._received.put_nowait(data)

    # Writing

    def pause_writing(self) -> None:
        """Start the timer that disconnects a stalled client."""
        super().pause_writing()
        self._start_write_timer()

    def resume_writing(self) -> None:
        """Cancel the write timer, because the client reads again."""
        self._cancel_write_timer()
        super().resume_writing()

    def on_response_complete(self) -> None:
        """Start the write timer if the connection closes with unsent bytes."""
        super().on_response_complete()
        if self.transport.is_closing():
            self._start_write_timer()

    def timeout_keep_alive_handler(self) -> None:
        """Close an idle connection."""
        self._close_when_flushed()

    def _start_write_timer(self) -> None:
        self._unwritten = self.transport.get_write_buffer_size()
        self._cancel_write_timer()
        if self._unwritten:
            self._write_deadline = self.loop.call_later(
                self._limits.timeout_s, self._on_write_timeout
            )

    def _cancel_write_timer(self) -> None:
        if self._write_deadline is not None:
            self._write_deadline.cancel()
            self._write_deadline = None

    def _on_write_timeout(self) -> None:
        self._write_deadline = None
        if self.transport.get_write_buffer_size() < self._unwritten:
            self._start_write_timer()
        else:
            self.transport.abort()

    def _respond_and_close(self, status: int, code: str, message: str) -> None:
        body = error_body(code, message)
        head = [
            STATUS_LINE[status],
            *(b"%b: %b\r\n" % header for header in self.server_state.default_headers),
            b"content-type: application/json\r\nconnection: close\r\n",
            b"x-request-id: %b\r\n" % self._limits.new_request_id().encode(),
            b"content-length: %d\r\n" % len(body),
        ]
        if status == 503:  # noqa: PLR2004 - the status is its own name
            head.append(b"retry-after: %d\r\n" % RETRY_AFTER_S)
        self.transport.write(b"".join([*head, b"\r\n", body]))
        self._close_when_flushed()

    def _close_when_flushed(self) -> None:
        """Close when everything is sent, or abort if the client accepts nothing."""
        if not self.transport.is_closing():
            self.transport.close()
        self._start_write_timer()


def _enable_tcp_keep_alive(transport: asyncio.Transport) -> None:
    """Let the kernel detect a client that vanished while nothing is sent to it."""
    connection = transport.get_extra_info("socket")
    if connection is None or connection.family == socket.AF_UNIX:
        return
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, TCP_KEEP_ALIVE_IDLE_S)
