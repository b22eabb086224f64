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
_PART_BYTES: Final = 32 * 1024
_BODY: Final = error_body(
    "tls_required", "this listener speaks TLS: write https:// instead of http://"
)
_CLOCK: Final = SystemClock()


def _plain_answer() -> bytes:
    """Return the response to plain HTTP."""
    return (
        b"HTTP/1.1 400 Bad Request\r\ndate: %b\r\ncontent-type: application/json\r\n"
        b"connection: close\r\ncontent-length: %d\r\n\r\n%b"
        % (format_datetime(_CLOCK.now(), usegmt=True).encode(), len(_BODY), _BODY)
    )


@dataclass(frozen=True, slots=True)
class Handshakes:
    """Settings of a listener's handshakes, and the connections that are in one."""

    certificate: ServerCertificate
    timeout_s: float
    number_max: int
    running: set[TlsProtocol] = field(default_factory=set)


class TlsProtocol(asyncio.Protocol):
    """The lower side of a connection, which the event loop calls."""

    def __init__(self, handshakes: Handshakes, make_protocol: Callable[[], Any]) -> None:
        self._handshakes = handshakes
        self._make_protocol = make_protocol
        self._upper: asyncio.Protocol | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._began = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the handshake, unless too many connections do."""
        self._lower = cast("asyncio.Transport", transport)
        if len(self._handshakes.running) >= self._handshakes.number_max:
            self._lower.abort()
            return
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = self._handshakes.certificate.material.context
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._handshakes.running.add(self)
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(self._handshakes.timeout_s, self._lower.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the protocol above, if there is one."""
        self._end_handshake()
        if self._upper is not None:
            self._upper.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Continue the handshake, or decrypt data for the protocol above."""
        if self._lower.is_closing():
            return
        is_first, self._began = not self._began, True
        if is_first and data[:1].isalpha():
            # HTTP requests start with a letter, and TLS records do not.
            self._lower.write(_plain_answer())
            self._lower.close()
            return
        self._incoming.write(data)
        try:
            if self._upper is None:
                self._shake_hands()
            self.pass_up()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            client = self._lower.get_extra_info("peername")
            _log.debug("a TLS handshake failed", client=client, reason=error.reason)
            # This sends the alert with the reason.
            self.flush()
            self._lower.close()
        else:
            self.flush()

    def eof_received(self) -> None:
        """Let the transport close. HTTP detects an incomplete message itself."""

    def pause_writing(self) -> None:
        """Notify the protocol above, because the buffer is the socket's."""
        if self._upper is not None:
            self._upper.pause_writing()

    def resume_writing(self) -> None:
        """Notify the protocol above."""
        if self._upper is not None:
            self._upper.resume_writing()

    def pass_up(self) -> None:
        """Decrypt received data while the protocol above reads."""
        upper, transport = self._upper, self._transport
        while upper is not None and not transport.reading_paused:
            if self._lower.is_closing():
                return
            try:
                data = self._tls.read(_READ_BYTES)
            except ssl.SSLWantReadError:
                return
            if not data:
                transport.close()
                return
            upper.data_received(data)
            if not self._incoming.pending and not self._tls.pending():
                return  # without an exception, which takes longer than the read

    def flush(self) -> None:
        """Send encrypted data."""
        if self._outgoing.pending:
            self._lower.write(self._outgoing.read())

    def _shake_hands(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self.flush()
            raise
        self._end_handshake()
        self.flush()
        self._transport = _TlsTransport(self, self._lower, self._tls)
        self._upper = cast("asyncio.Protocol", self._make_protocol())
        self._upper.connection_made(self._transport)

    def _end_handshake(self) -> None:
        self._handshakes.running.discard(self)
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


class _TlsTransport(asyncio.Transport):
    """The upper side of a connection, to which the HTTP protocol writes."""

    def __init__(self, protocol: TlsProtocol, lower: asyncio.Transport, tls: ssl.SSLObject) -> None:
        super().__init__({"sslcontext": tls.context, "ssl_object": tls})
        self._protocol = protocol
        self._lower = lower
        self._tls = tls
        self.reading_paused = False

    def get_extra_info(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - asyncio's
        """Return facts about TLS, or about the socket."""
        own = super().get_extra_info(name)
        return self._lower.get_extra_info(name, default) if own is None else own

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send, in parts: a buffer keeps the size of the largest part."""
        if len(data) <= _PART_BYTES:
            if data and not self._lower.is_closing():
                self._tls.write(data)
                self._protocol.flush()
            return
        rest = memoryview(data)
        while rest and not self._lower.is_closing():
            self._tls.write(rest[:_PART_BYTES])
            self._protocol.flush()
            rest = rest[_PART_BYTES:]

    def close(self) -> None:
        """End TLS, and close when everything is sent."""
        if self._lower.is_closing():
            return
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        self._protocol.flush()
        self._lower.close()

    def abort(self) -> None:
        """Close immediately."""
        self._lower.abort()

    def is_closing(self) -> bool:
        """Return whether it accepts no more data."""
        return self._lower.is_closing()

    def get_write_buffer_size(self) -> int:
        """Return the number of unsent bytes."""
        return self._lower.get_write_buffer_size()

    def pause_reading(self) -> None:
        """Stop passing data to the protocol above."""
        self.reading_paused = True
        self._lower.pause_reading()

    def resume_reading(self) -> None:
        """Pass data again, starting with data that is already here."""
        self.reading_paused = False
        self._lower.resume_reading()
        asyncio.get_running_loop().call_soon(self._protocol.data_received, b"")
