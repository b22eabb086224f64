"""The transport to etcd's JSON gateway: single calls, snapshot streams, and client TLS.

All versions from 3.4 to 3.7 serve the gateway on their client port. The manager uses it instead of
gRPC, whose library alone exceeds the manager's memory budget. The connection blocks, so each call
runs in a thread and has a timeout.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.etcd_clusters.etcd_api.messages import GatewayError, SnapshotLine
from decube.kit.crypto.pem import client_context_from_file, load_key_pair
from decube.kit.crypto.trust import client_context
from decube.kit.errors import (
    Conflict,
    DecubeError,
    Invalid,
    NotFound,
    Unauthenticated,
    Unavailable,
    system_reason,
)
from decube.kit.files import FileSignature, file_signature
from decube.kit.http.connections import BlockingConnection, BlockingResponse
from decube.kit.http.messages import CONNECTION_ERRORS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping
    from pathlib import Path


OK: Final = 200
# The error types of gRPC status codes.
_ERROR_TYPES: Final[Mapping[int, type[DecubeError]]] = {
    3: Invalid,
    5: NotFound,
    6: Conflict,
    7: Unauthenticated,
    9: Conflict,
    11: Invalid,
    16: Unauthenticated,
}
# etcd reports these as invalid arguments, but a new auth token resolves them.
_TOKEN_ERRORS: Final = ("user name is empty", "revision of auth store is old")
_CHUNKS_AHEAD: Final = 4
# Initialize the types now: the snapshot thread decodes them while the event loop decodes errors,
# and msgspec crashes if two threads are the first to decode the same type.
msgspec.json.Decoder(SnapshotLine)


class TlsFailure(Unavailable):
    """A member accepts connections, but TLS with it fails."""


class UntrustedCertificate(TlsFailure):
    """The CAs of this manager reject a member's certificate."""


class MemberTimeout(Unavailable):
    """A member does not respond in time, or says that its request has timed out."""


class ClusterUnhealthy(Unavailable):
    """etcd rejects a change of its members, because they have not been connected for long."""


class GatewayTarget(NamedTuple):
    """The destination of a call: a member's client URL, the path, timeout and auth token."""

    url: str
    path: str
    timeout_s: float
    token: str = ""


class Gateway:
    """Sends requests to etcd's JSON gateway. Network failures are raised as `Unavailable`."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self._tls = tls

    async def call[Result](
        self,
        target: GatewayTarget,
        request: Mapping[str, object] | None,
        response_type: type[Result],
    ) -> Result:
        """POST a request, or GET without one, and decode the response.

        Raises the error type that matches etcd's status code, with etcd's message in
        `details["said"]`.
        """
        body = None if request is None else msgspec.json.encode(request)
        # msgspec crashes if two threads are the first to decode the same type.
        status, content = await asyncio.to_thread(self._send_http_request, target, body)
        if status != OK:
            raise error_from_http(target.url, status, content)
        return decode(target.url, content, response_type)

    def _send_http_request(self, target: GatewayTarget, body: bytes | None) -> tuple[int, bytes]:
        connection = self.connect(target)
        try:
            response = send(connection, target, body)
            return response.status, response.read()
        except CONNECTION_ERRORS as error:
            raise unreachable(target.url, error) from error
        finally:
            connection.close()

    def connect(self, target: GatewayTarget) -> BlockingConnection:
        """Return a connection that opens with its first request."""
        parts = urlsplit(target.url)
        if parts.hostname is None:
            raise Invalid(f'"{target.url}" is not the URL of an etcd member')
        tls = None
        if parts.scheme == "https":
            tls = self._tls.context() if self._tls else client_context()
        return BlockingConnection(parts.hostname, parts.port, timeout_s=target.timeout_s, tls=tls)


def send(
    connection: BlockingConnection, target: GatewayTarget, body: bytes | None
) -> BlockingResponse:
    """Send a request, and return the response with its body unread."""
    headers = {"Content-Type": "application/json"}
    if target.token:
        headers["Authorization"] = target.token
    method = "GET" if body is None else "POST"
    return connection.request(method, target.path, body or b"", headers)


def decode[Result](url: str, content: bytes, response_type: type[Result]) -> Result:
    """Decode a JSON response. Raises `Unavailable` if it is malformed."""
    try:
        return msgspec.json.decode(content, type=response_type, strict=False)
    except msgspec.DecodeError as error:
        raise Unavailable(f"{url} did not respond like an etcd member: {error}") from error


def error_from_http(url: str, status: int, content: bytes) -> DecubeError:
    """Convert an HTTP error response to a `DecubeError`."""
    try:
        return error_from_status(url, msgspec.json.decode(content, type=GatewayError, strict=False))
    except msgspec.DecodeError:
        return Unavailable(f"{url} responded with HTTP status {status}")


def error_from_status(url: str, error: GatewayError) -> DecubeError:
    """Convert etcd's gRPC status to a `DecubeError`."""
    message = error.message or error.error
    error_type = _ERROR_TYPES.get(error.code, Unavailable)
    if message.endswith(_TOKEN_ERRORS):
        error_type = Unauthenticated
    elif message.endswith("not supported for learner"):
        error_type = Unavailable  # Another member can respond, as for etcd's own client.
    elif error_type is Unavailable and "unhealthy" in message:
        error_type = ClusterUnhealthy
    elif error_type is Unavailable and "timed out" in message:
        error_type = MemberTimeout
    return error_type(f"{url}: {message}", said=message)


def unreachable(url: str, error: Exception) -> Unavailable:
    """Return the `Unavailable` error for a member that could not be reached."""
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    kind = Unavailable
    if isinstance(error, ssl.SSLCertVerificationError):
        kind = UntrustedCertificate
    elif isinstance(error, ssl.SSLError):
        kind = TlsFailure
    elif isinstance(error, TimeoutError):
        kind = MemberTimeout
    return kind(f"cannot reach {url}: {reason.lower()}", unreachable=True)


async def stream_database(gateway: Gateway, target: GatewayTarget) -> AsyncIterator[bytes]:
    """Stream a member's snapshot, including its SHA-256 trailer. Raises `DecubeError`.

    A thread receives it, with backpressure from the consumer. If the consumer stops early, the
    socket is shut down, which also wakes a thread that is blocked on it.
    """
    loop = asyncio.get_running_loop()
    received: asyncio.Queue[bytes | DecubeError | None] = asyncio.Queue()
    capacity = threading.Semaphore(_CHUNKS_AHEAD)
    abandoned = threading.Event()
    connection = gateway.connect(target)

    def receive() -> None:
        failure: DecubeError | None = None
        try:
            for piece in _read_snapshot_chunks(connection, target):
                capacity.acquire()
                if abandoned.is_set():
                    return
                loop.call_soon_threadsafe(received.put_nowait, piece)
        except DecubeError as error:
            failure = error
        loop.call_soon_threadsafe(received.put_nowait, failure)

    receiving = loop.run_in_executor(None, receive)
    try:
        while (message := await received.get()) is not None:
            if isinstance(message, DecubeError):
                raise message
            capacity.release()
            yield message
    finally:
        abandoned.set()
        capacity.release()
        connection.abort()
        await asyncio.shield(receiving)


def _read_snapshot_chunks(connection: BlockingConnection, target: GatewayTarget) -> Iterator[bytes]:
    try:
        response = send(connection, target, b"{}")
        if response.status != OK:
            raise error_from_http(target.url, response.status, response.read())
        for line in response.lines():
            piece = decode(target.url, line, SnapshotLine)
            if piece.error is not None:
                raise error_from_status(target.url, piece.error)
            yield piece.result.blob
    except CONNECTION_ERRORS as error:
        raise unreachable(target.url, error) from error
    finally:
        connection.close()


class ClientTls:
    """The CA and client certificate for connecting to etcd. Reloads them when the files change."""

    def __init__(self, ca_file: Path | None, cert_file: Path | None, key_file: Path | None) -> None:
        self.ca_file = ca_file
        self.cert_file, self.key_file = cert_file, key_file
        self._signatures: tuple[FileSignature, ...] = ()
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for a new connection. Raises `Invalid` without usable files."""
        try:
            files = (self.ca_file, self.cert_file, self.key_file)
            signatures = tuple(file_signature(path) for path in files if path is not None)
            if self._context is None or signatures != self._signatures:
                self._context, self._signatures = self._load_tls_context(), signatures
        except (OSError, ssl.SSLError) as error:
            if self._context is None:
                reason = system_reason(error)
                raise Invalid(f"the certificates for etcd cannot be used: {reason}") from error
        return self._context

    def _load_tls_context(self) -> ssl.SSLContext:
        context = client_context_from_file(self.ca_file)
        if self.cert_file is not None:
            load_key_pair(context, self.cert_file, self.key_file)
        return context
