"""The part of the stub `_native.pyi` for the HTTP server. No such module exists at run time."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from collections.abc import Iterable
from typing import Any, Literal, Protocol, final

type TlsMaterial = tuple[list[bytes], bytes, list[bytes], Literal["none", "request", "require"]]
"""In DER: a certificate chain, its key in PKCS #8, and the CAs of clients."""
type _Headers = Iterable[tuple[bytes, bytes]]
type _Request = tuple[int, Any, bytes | None, HttpExchange]
"""Its id, its ASGI scope, its body or None if that is still arriving, and its exchange."""

class _ConnectionLimits(Protocol):
    @property
    def timeout_s(self) -> float: ...
    @property
    def header_bytes_max(self) -> int: ...
    @property
    def connections_max(self) -> int: ...
    @property
    def streamed_suffixes(self) -> tuple[bytes, ...]: ...

class _GrpcLimits(Protocol):
    @property
    def streams_max(self) -> int: ...
    @property
    def stall_timeout_s(self) -> float: ...
    @property
    def ping_interval_s(self) -> float: ...
    @property
    def ping_timeout_s(self) -> float: ...

class _ListenerOptions(Protocol):
    """See `decube.serving.rest.transport.listener.ListenerOptions`."""

    @property
    def limits(self) -> _ConnectionLimits: ...
    @property
    def budget(self) -> tuple[int, int, int, int]: ...
    @property
    def keep_alive_s(self) -> float: ...
    @property
    def handshake_timeout_s(self) -> float: ...
    @property
    def grpc(self) -> _GrpcLimits | None: ...

@final
class HttpTls:
    """The certificates for new handshakes. Raises `ValueError` for an unsupported key."""

    @staticmethod
    def open(material: TlsMaterial) -> HttpTls: ...
    def replace(self, material: TlsMaterial) -> None:
        """Use other certificates, in all servers that have this object. For any thread."""

@final
class HttpServer:
    """A thread that serves HTTP. Only `close` blocks."""

    @staticmethod
    def start(
        options: _ListenerOptions,
        listener: int | None,
        unix_listener: int | None,
        tls: HttpTls | None,
    ) -> HttpServer:
        """Serve duplicates of the descriptors of listening sockets. Raises `OSError`."""

    def fileno(self) -> int:
        """Return a descriptor that is readable when there is something to `take`."""

    def take(self) -> tuple[list[_Request], list[tuple[int, bool]], bool]:
        """Return new requests, changed exchanges, and whether the last connection has drained.

        A change is the id of an exchange, and whether its client is gone.
        """

    def flush(self) -> None:
        """Wake the thread for all calls of exchanges since the last flush."""

    def connections(self) -> int:
        """Return the number of connections that are served."""

    def handshakes(self) -> int:
        """Return the number of connections that are in their handshake, or are being rejected."""

    def usage(self) -> list[tuple[str, int, int, int, int]]:
        """Return each share of the budget: name, bytes, limit, evictions and rejections."""

    def drain(self) -> None:
        """Stop listening, and close each connection after its running requests."""

    def close(self) -> None:
        """Close all connections, and end the thread."""

@final
class HttpExchange:
    """A request's body and its response. Calls take effect at the server's next `flush`."""

    def read(self) -> tuple[bytes, bool]:
        """Take the received bytes, and tell whether the body is complete.

        After a 101 they are those of the new protocol. If there are none, a change follows.
        """

    def admit(self, user: str) -> None:
        """Move the connection from the share of unknown clients to that of users."""

    def is_admitted(self) -> bool:
        """Return whether this or an earlier request of the connection was admitted."""

    def stream_body(self) -> None:
        """Count only the unread part of the body in the budget: the application keeps none."""

    def hold(self, size: int) -> bool:
        """Set what the application holds beside head and body. False: the connection is evicted."""

    def respond(self, status: int, headers: _Headers, body: bytes) -> None:
        """Send a complete response. Raises `ValueError` for an invalid status or header."""

    def start(self, status: int, headers: _Headers) -> None:
        """Start a response. Raises `ValueError` for an invalid status or header."""

    def write(self, body: bytes, is_last: bool) -> bool:
        """Append to the response's body, and return whether its buffer is full."""

    def finish(self, body: bytes, trailers: _Headers) -> None:
        """Complete the response with trailers, which only HTTP/2 sends. Raises `ValueError`."""

    def is_full(self) -> bool:
        """Return whether the response's buffer is full. If so, a change follows."""

    def allow_pause(self, seconds: int) -> None:
        """Let the client stop reading for this time beyond the timeout. Precedes the response."""

    def abort(self) -> None:
        """End an incomplete response after the written bytes, so that the client sees that."""
