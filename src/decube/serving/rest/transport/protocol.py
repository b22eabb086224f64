"""HTTP/1.1 with the deadlines and limits that uvicorn's protocol lacks.

* A request must arrive completely within `timeout_s`, or gets a 408. If its path ends with one of
  `streamed_suffixes`, the limit applies to each wait for more bytes instead.
* A client that accepts no bytes for `timeout_s` is disconnected. Slow readers are not, so that a
  watch never ends for this reason.
* The request line and headers have a size limit (431). Bytes that are not HTTP get a 400.
* A connection above `connections_max` gets a 503 and is closed.
* An application can send a complete response with one write. It can break off a response that it
  has started and cannot complete, and can use the connection for another protocol.
* Errors that are sent here, without the application, have a request id and a date, too.

Timers run only for unfinished requests. A request that arrives in one piece needs none.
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
    BREAK_OFF,
    IS_CLOSING,
    RESPOND,
    TAKE_OVER,
    WHEN_GONE,
    Received,
    peer_extensions,
)
from decube.serving.rest.transport.framing import (
    ProtocolError,
    closing,
    framing_error,
    malformed,
    needs_closing,
    origin_form,
    without_upgrade,
    write_response,
)

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from litestar.types import ASGIApp
    from uvicorn.config import Config
    from uvicorn.protocols.http.httptools_impl import RequestResponseCycle
    from uvicorn.server import ServerState

    from decube.serving.rest.transport.framing import HeaderList

RETRY_AFTER_S = 1
TCP_KEEP_ALIVE_IDLE_S = 60


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """The limits of a connection, which the module describes."""

    timeout_s: float
    header_bytes_max: int
    connections_max: int
    new_request_id: Callable[[], str]
    streamed_suffixes: tuple[bytes, ...]


class _RefusedError(Exception):
    """Ends parsing. httptools turns it into a parser error."""


class BoundedHttpProtocol(HttpToolsProtocol):
    """One connection."""

    def __init__(
        self,
        bounds: ConnectionLimits,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._bounds = bounds
        self._in_head = True
        self._in_message = False
        self._is_streamed = False
        self._head_bytes = 0
        self._refusal: ProtocolError | None = None
        self._request_deadline: asyncio.TimerHandle | None = None
        self._write_deadline: asyncio.TimerHandle | None = None
        self._unwritten = 0
        self._extensions: dict[str, Any] = {}
        self._received: asyncio.Queue[bytes] | None = None
        self._when_gone: Callable[[], None] | None = None
        self._answered: RequestResponseCycle | None = None

    # The connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Limit the number of connections."""
        transport = cast("asyncio.Transport", transport)
        if len(self.connections) >= self._bounds.connections_max:
            self.transport = transport
            self._answer_and_close(503, "unavailable", "too many connections: try again")
            return
        super().connection_made(transport)
        self._extensions = {
            **peer_extensions(transport),
            BREAK_OFF: self._close,
            RESPOND: self._respond,
            TAKE_OVER: self._take_over,
            IS_CLOSING: transport.is_closing,
            WHEN_GONE: self._call_when_gone,
        }
        _keep_alive(transport)
        self._arm_request()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timers."""
        self._disarm_request()
        self._disarm_write()
        self._extensions = {}  # they refer to this connection
        self._pass_on(b"")
        if self._when_gone is not None:
            self._when_gone()
        super().connection_lost(exc)

    # Reading

    def data_received(self, data: bytes) -> None:
        """Parse, and set a deadline for the rest of an unfinished request."""
        if self._received is not None:
            self._pass_on(data)
            return
        if self._in_head:
            self._head_bytes += len(data)
        self._unset_keepalive_if_required()
        self._parse(data)
        if self.transport.is_closing():
            return
        if self._in_head and self._head_bytes > self._bounds.header_bytes_max:
            self._refuse(self._headers_too_large())
        elif not self._in_message:
            self._disarm_request()
        else:
            if self._is_streamed:
                self._disarm_request()
            self._arm_request()

    def _parse(self, data: bytes) -> None:
        while data:
            try:
                self.parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                # The parser ends such a request before its body. Java's client sends `Upgrade` with
                # each request until it knows that the server has no HTTP/2.
                head = without_upgrade(self.parser, self.url, self.headers)
                data = head + data[upgrade.args[0] :]
            except httptools.HttpParserError as error:
                self._refuse(self._refusal or malformed(error))
                return
            else:
                return

    def on_message_begin(self) -> None:
        """Record that a request has started."""
        self._in_message = True
        super().on_message_begin()
        cast("dict[str, Any]", self.scope)["extensions"] = self._extensions

    def on_headers_complete(self) -> None:
        """Refuse a head that is too large or has unsupported framing, and normalize the target."""
        size = len(self.url) + sum(map(len, chain.from_iterable(self.headers)))
        version = self.parser.get_http_version()
        refusal = framing_error(self.parser.get_method(), version, self.headers)
        if size > self._bounds.header_bytes_max:
            refusal = self._headers_too_large()
        if refusal is not None:
            self._refusal = refusal
            raise _RefusedError
        if self.parser.should_upgrade():
            return
        if not self.url.startswith(b"/"):
            self.url = origin_form(self.url, self.headers)
        if version == "1.0":
            self.expect_100_continue = False
        self._in_head = False
        self._is_streamed = self.url.partition(b"?")[0].endswith(self._bounds.streamed_suffixes)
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
        self._answered = cycle
        if needs_closing(cycle):
            app = closing(cycle, app)
        super()._start_asgi_task(cycle, app)  # type: ignore[arg-type]  # the same type, defined twice

    def _respond(self, status: int, headers: HeaderList, body: bytes) -> bool:
        return self._answered is not None and write_response(self._answered, status, headers, body)

    def _headers_too_large(self) -> ProtocolError:
        limit = self._bounds.header_bytes_max
        return ProtocolError(
            431, "too_large", f"request line and headers have more than {limit} bytes"
        )

    def _refuse(self, refusal: ProtocolError) -> None:
        """Send an error and close, but not before the responses to earlier requests."""
        cycle = cast("RequestResponseCycle | None", self.cycle)
        if self._in_head and cycle is not None and not cycle.response_complete:
            cycle.keep_alive = False
        elif self.pipeline:
            self._arm_request()
        elif self._is_answering():
            self._close()
        else:
            self._answer_and_close(*refusal)

    def _on_overdue(self) -> None:
        self._request_deadline = None
        if self.transport.is_closing():
            return
        if self._is_streamed and self.flow.read_paused:
            self._arm_request()
            return
        if not self._in_message or self._is_answering():
            self._close()
            return
        timeout_s = self._bounds.timeout_s
        self._refuse(
            ProtocolError(408, "timeout", f"the request did not arrive within {timeout_s:g} s")
        )

    def _is_answering(self) -> bool:
        cycle = cast("RequestResponseCycle | None", self.cycle)
        return cycle is not None and cycle.response_started and not cycle.response_complete

    def _arm_request(self) -> None:
        if self._request_deadline is None:
            self._request_deadline = self.loop.call_later(self._bounds.timeout_s, self._on_overdue)

    def _disarm_request(self) -> None:
        if self._request_deadline is not None:
            self._request_deadline.cancel()
            self._request_deadline = None

    def _call_when_gone(self, callback: Callable[[], None] | None) -> None:
        self._when_gone = callback

    def _take_over(self) -> asyncio.Queue[bytes]:
        cycle = self.cycle
        cycle.chunked_encoding = False
        # uvicorn compares the body with this length.
        cycle.expected_content_length = sys.maxsize
        self._received = Received(self.flow)
        return self._received

    def _pass_on(self, data: bytes) -> None:
        if self._received is None:
            return
        self._received.put_nowait(data)

    # Writing

    def pause_writing(self) -> None:
        """Check from now on whether the client accepts bytes."""
        super().pause_writing()
        self._watch_writing()

    def resume_writing(self) -> None:
        """Stop the check, because the client has accepted enough."""
        self._disarm_write()
        super().resume_writing()

    def on_response_complete(self) -> None:
        """Check that the client accepts the last bytes of a connection that closes."""
        super().on_response_complete()
        if self.transport.is_closing():
            self._watch_writing()

    def timeout_keep_alive_handler(self) -> None:
        """Close an idle connection."""
        self._close()

    def _watch_writing(self) -> None:
        self._unwritten = self.transport.get_write_buffer_size()
        self._disarm_write()
        if self._unwritten:
            self._write_deadline = self.loop.call_later(
                self._bounds.timeout_s, self._on_no_progress
            )

    def _disarm_write(self) -> None:
        if self._write_deadline is not None:
            self._write_deadline.cancel()
            self._write_deadline = None

    def _on_no_progress(self) -> None:
        self._write_deadline = None
        if self.transport.get_write_buffer_size() < self._unwritten:
            self._watch_writing()
        else:
            self.transport.abort()

    def _answer_and_close(self, status: int, code: str, message: str) -> None:
        body = error_body(code, message)
        head = [
            STATUS_LINE[status],
            *(b"%b: %b\r\n" % header for header in self.server_state.default_headers),
            b"content-type: application/json\r\nconnection: close\r\n",
            b"x-request-id: %b\r\n" % self._bounds.new_request_id().encode(),
            b"content-length: %d\r\n" % len(body),
        ]
        if status == 503:  # noqa: PLR2004 - the status is its own name
            head.append(b"retry-after: %d\r\n" % RETRY_AFTER_S)
        self.transport.write(b"".join([*head, b"\r\n", body]))
        self._close()

    def _close(self) -> None:
        """Close when everything is sent, or abort if the client accepts nothing."""
        if not self.transport.is_closing():
            self.transport.close()
        self._watch_writing()


def _keep_alive(transport: asyncio.Transport) -> None:
    """Let the kernel detect a client that vanished while nothing is sent to it."""
    connection = transport.get_extra_info("socket")
    if connection is None or connection.family == socket.AF_UNIX:
        return
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, TCP_KEEP_ALIVE_IDLE_S)
