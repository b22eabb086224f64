"""Blocking HTTP/1.1 connections to DeCube's servers and to etcd members, never through a proxy.

They share their parser with the asyncio client. Importing asyncio, or `http.client` with its
`email` package, would delay every command. So would `ssl`, which only TLS connections import.
"""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from decube.kit.http.messages import (
    HEAD_BYTES_MAX,
    HTTP_PORT,
    HTTPS_PORT,
    MalformedMessage,
    body_length,
    encode_request_head,
    has_response_body,
    is_success,
    read_final_response_head,
    read_response_body,
)
from decube.kit.net.keepalive import enable_keepalive
from decube.kit.net.readiness import is_readable
from decube.kit.net.unix_sockets import short_socket_path

if TYPE_CHECKING:
    import ssl
    from collections.abc import Awaitable, Iterable, Iterator, Mapping

_TARGET: Final = re.compile(r"[!-~]+")


class BlockingConnection:
    """A connection to a host or a Unix socket. Raises `CONNECTION_ERRORS`."""

    def __init__(
        self,
        host: str | Path,
        port: int | None = None,
        *,
        timeout_s: float,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.host = "localhost" if isinstance(host, Path) else host
        self._path = host if isinstance(host, Path) else None
        self._default_port = HTTP_PORT if tls is None else HTTPS_PORT
        self.port = port or self._default_port
        self.peer: tuple[str, int] | None = None
        """The IP address and port that it has reached; None for a Unix socket."""
        self._timeout_s = timeout_s
        self._tls = tls
        self._socket: socket.socket | None = None
        self._reader: _Reader | None = None
        self._response: BlockingResponse | None = None

    def connect(self) -> socket.socket:
        """Return the socket. The first call connects it."""
        if self._socket is not None:
            return self._socket
        if self._path is not None:
            with short_socket_path(self._path) as address:
                self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
                self._socket.settimeout(self._timeout_s)
                self._socket.connect(address)
            return self._socket
        self._socket = socket.create_connection((self.host, self.port), self._timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        enable_keepalive(self._socket)
        self.peer = self._socket.getpeername()[:2]
        if self._tls is not None:
            self._socket = self._tls.wrap_socket(self._socket, server_hostname=self.host)
        return self._socket

    def request(
        self,
        method: str,
        target: str,
        body: bytes | Iterable[bytes] = b"",
        headers: Mapping[str, str] | None = None,
    ) -> BlockingResponse:
        """Send a request, and return its response with the body unread.

        A body in pieces needs a `Content-Length` in `headers`.
        """
        fields = {"Host": self._authority(), "Accept-Encoding": "identity", **(headers or {})}
        if isinstance(body, bytes) and (body or method != "GET"):
            fields["Content-Length"] = str(len(body))
        if not _TARGET.fullmatch(target) or not "".join(fields.values()).isprintable():
            raise MalformedMessage("the request has a character that HTTP does not allow")
        sock, self._response = self.connect(), None
        sock.sendall(encode_request_head(method, target, fields.items()))
        # A server that rejects the body can close early; its response has the reason.
        with suppress(*self._closed_by_peer_errors()):
            for piece in filter(None, [body] if isinstance(body, bytes) else body):
                sock.sendall(piece)
        if self._reader is not None:
            self._reader.file.close()
        self._reader = _Reader(sock)
        self._response = BlockingResponse(self._reader)
        return self._response

    def is_reusable(self) -> bool:
        """Return whether the last response allows another request, and nothing has followed it."""
        if self._response is None or not self._response.allows_next_request:
            return False
        return not is_readable(self.connect())

    def abort(self) -> None:
        """Wake another thread that is blocked on this connection."""
        if (sock := self._socket) is not None:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection."""
        if self._reader is not None:
            self._reader.file.close()
        if self._socket is not None:
            self._socket.close()

    def _closed_by_peer_errors(self) -> tuple[type[OSError], ...]:
        if self._tls is None:
            return BrokenPipeError, ConnectionResetError
        import ssl  # noqa: PLC0415 - only with TLS

        return BrokenPipeError, ConnectionResetError, ssl.SSLEOFError

    def _authority(self) -> str:
        name = self.host if self.host.isascii() else self.host.encode("idna").decode()
        if ":" in name:
            name = f"[{name.partition('%')[0]}]"  # the zone has a meaning only on this machine
        return name if self.port == self._default_port else f"{name}:{self.port}"


class BlockingResponse:
    """A response whose body is read on demand. The names of `headers` are in lower case."""

    def __init__(self, reader: _Reader) -> None:
        self.status, headers, self._keeps_alive = _complete(read_final_response_head(reader))
        self.headers = dict(headers)
        self._reader = reader
        self._is_read = False

    @property
    def allows_next_request(self) -> bool:
        """Whether it was read to its end. After an error, a server may have left a body unread."""
        return self._keeps_alive and self._is_read and self.is_success

    @property
    def is_success(self) -> bool:
        """Whether the status is 2xx."""
        return is_success(self.status)

    @property
    def body_length(self) -> int | None:
        """The length of the body, None if it is not known in advance."""
        return body_length(self.headers)

    def chunks(self) -> Iterator[bytes]:
        """Yield the body as it arrives."""
        if has_response_body(self.status):
            body = read_response_body(self._reader, list(self.headers.items()))
            while chunk := _complete(anext(body, b"")):
                yield chunk
        self._is_read = True

    def lines(self) -> Iterator[bytes]:
        """Yield the lines of the body that are not blank, as they arrive."""
        pending = bytearray()
        for chunk in self.chunks():
            pending += chunk
            if b"\n" in chunk:
                *lines, pending = pending.split(b"\n")
                yield from (bytes(line) for line in lines if line.strip())
        if pending.strip():
            yield bytes(pending)

    def read(self, bytes_max: int | None = None) -> bytes:
        """Return the whole body, or only its beginning."""
        body = bytearray()
        for chunk in self.chunks():
            body += chunk
            if bytes_max is not None and len(body) >= bytes_max:
                break
        return bytes(body[:bytes_max])


class _Reader:
    """Offers a socket to the parser like an `asyncio.StreamReader`, but never suspends."""

    def __init__(self, sock: socket.socket) -> None:
        self.file = sock.makefile("rb")

    async def read(self, size_max: int, /) -> bytes:
        return self.file.read1(size_max)

    async def readline(self) -> bytes:
        if len(line := self.file.readline(HEAD_BYTES_MAX + 1)) > HEAD_BYTES_MAX:
            raise ValueError("the line is too long")
        return line


def _complete[Result](parsing: Awaitable[Result]) -> Result:
    """Run a step of the parser. It needs no event loop, because a `_Reader` never suspends it."""
    try:
        next(parsing.__await__())
    except StopIteration as finished:
        return cast("Result", finished.value)
    raise RuntimeError("the parser was suspended")
