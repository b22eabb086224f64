"""TLS between the socket and the HTTP protocol.

The event loop's own TLS loses the alert that explains a failed handshake, waits for the client
before it closes, and hides the number of unsent bytes. This layer sends the alert, closes when
everything is sent, and shows the buffer of the socket, which the deadlines in `protocol` need.

Before the end of its handshake, a connection uses only a socket, for at most `handshake_timeout_s`.
Above `handshakes_max` such connections, new ones are closed immediately. Each handshake uses the
current certificate. Plain HTTP gets an error that names https://.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from dataclasses import dataclass, field
from email.utils import format_datetime
from typing import TYPE_CHECKING, Any, Final, cast

import structlog

from decube.kit.clock import SystemClock
from decube.serving.rest.errors import error_body

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.serving.certificate import ServerCertificate

_log = structlog.get_logger("decube.tls")

_READ_BYTES: Final = 64 * 1024
_WRITE_BYTES_MAX: Final = 32 * 1024
_BODY: Final = error_body(
    "tls_required", "this listener speaks TLS: write https:// instead of http://"
)
_CLOCK: Final = SystemClock()


def _plain_http_response() -> bytes:
    """Return the error response for a client that sent plain HTTP to a TLS port."""
    return (
        b"HTTP/1.1 400 Bad Request\r\ndate: %b\r\ncontent-type: application/json\r\n"
        b"connection: close\r\ncontent-length: %d\r\n\r\n%b"
        % (format_datetime(_CLOCK.now(), usegmt=True).encode(), len(_BODY), _BODY)
    )


@dataclass(frozen=True, slots=True)
class Handshakes:
    """The handshake settings of a listener, and its connections that are in a handshake."""

    certificate: ServerCertificate
    timeout_s: float
    count_max: int
    running: set[TlsProtocol] = field(default_factory=set)


class TlsProtocol(asyncio.Protocol):
    """The socket side of a TLS connection. It decrypts data for the HTTP protocol."""

    def __init__(self, handshakes: Handshakes, make_protocol: Callable[[], Any]) -> None:
        self._handshakes = handshakes
        self._make_protocol = make_protocol
        self._app_protocol: asyncio.Protocol | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._has_received = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake timer, or abort if too many handshakes are in progress."""
        self._raw_transport = cast("asyncio.Transport", transport)
        if len(self._handshakes.running) >= self._handshakes.count_max:
            self._raw_transport.abort()
            return
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = self._handshakes.certificate.material.context
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._handshakes.running.add(self)
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(self._handshakes.timeout_s, self._raw_transport.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the HTTP protocol, if there is one yet, that the connection has closed."""
        self._end_tls_handshake()
        if self._app_protocol is not None:
            self._app_protocol.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Continue the handshake, or decrypt data for the HTTP protocol."""
        if self._raw_transport.is_closing():
            return
        is_first, self._has_received = not self._has_received, True
        if is_first and data[:1].isalpha():
            # HTTP requests start with a letter, and TLS records do not.
            self._raw_transport.write(_plain_http_response())
            self._raw_transport.close()
            return
        self._incoming.write(data)
        try:
            if self._app_protocol is None:
                self._continue_tls_handshake()
            self.deliver_plaintext()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            client = self._raw_transport.get_extra_info("peername")
            _log.debug("a TLS handshake failed", client=client, reason=error.reason)
            # This sends the alert with the reason.
            self.flush()
            self._raw_transport.close()
        else:
            self.flush()

    def eof_received(self) -> None:
        """Let the transport close. HTTP detects an incomplete message itself."""

    def pause_writing(self) -> None:
        """Tell the HTTP protocol to stop writing, because the socket's buffer is full."""
        if self._app_protocol is not None:
            self._app_protocol.pause_writing()

    def resume_writing(self) -> None:
        """Tell the HTTP protocol that it can write again."""
        if self._app_protocol is not None:
            self._app_protocol.resume_writing()

    def deliver_plaintext(self) -> None:
        """Decrypt received data while the HTTP protocol reads."""
        app_protocol, transport = self._app_protocol, self._transport
        while app_protocol is not None and not transport.reading_paused:
            if self._raw_transport.is_closing():
                return
            try:
                data = self._tls.read(_READ_BYTES)
            except ssl.SSLWantReadError:
                return
            if not data:
                transport.close()
                return
            app_protocol.data_received(data)
            if not self._incoming.pending and not self._tls.pending():
                return  # without an exception, which takes longer than the read

    def flush(self) -> None:
        """Send encrypted data."""
        if self._outgoing.pending:
            self._raw_transport.write(self._outgoing.read())

    def _continue_tls_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self.flush()
            raise
        self._end_tls_handshake()
        self.flush()
        self._transport = _TlsTransport(self, self._raw_transport, self._tls)
        self._app_protocol = cast("asyncio.Protocol", self._make_protocol())
        self._app_protocol.connection_made(self._transport)

    def _end_tls_handshake(self) -> None:
        self._handshakes.running.discard(self)
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


class _TlsTransport(asyncio.Transport):
    """The transport that the HTTP protocol writes to. It encrypts data for the socket."""

    def __init__(
        self, protocol: TlsProtocol, raw_transport: asyncio.Transport, tls: ssl.SSLObject
    ) -> None:
        super().__init__({"sslcontext": tls.context, "ssl_object": tls})
        self._protocol = protocol
        self._raw_transport = raw_transport
        self._tls = tls
        self.reading_paused = False

    def get_extra_info(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - asyncio's
        """Return information about TLS, or else about the socket."""
        value = super().get_extra_info(name)
        return self._raw_transport.get_extra_info(name, default) if value is None else value

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send in slices, because the buffer keeps the size of the largest write."""
        if len(data) <= _WRITE_BYTES_MAX:
            if data and not self._raw_transport.is_closing():
                self._tls.write(data)
                self._protocol.flush()
            return
        remaining = memoryview(data)
        while remaining and not self._raw_transport.is_closing():
            self._tls.write(remaining[:_WRITE_BYTES_MAX])
            self._protocol.flush()
            remaining = remaining[_WRITE_BYTES_MAX:]

    def close(self) -> None:
        """End TLS, and close when everything is sent."""
        if self._raw_transport.is_closing():
            return
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        self._protocol.flush()
        self._raw_transport.close()

    def abort(self) -> None:
        """Close the connection immediately, discarding unsent data."""
        self._raw_transport.abort()

    def is_closing(self) -> bool:
        """Return whether the transport is closing or closed."""
        return self._raw_transport.is_closing()

    def get_write_buffer_size(self) -> int:
        """Return the number of unsent bytes."""
        return self._raw_transport.get_write_buffer_size()

    def pause_reading(self) -> None:
        """Stop passing data to the HTTP protocol."""
        self.reading_paused = True
        self._raw_transport.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading, starting with data that is already buffered."""
        self.reading_paused = False
        self._raw_transport.resume_reading()
        asyncio.get_running_loop().call_soon(self._protocol.data_received, b"")
