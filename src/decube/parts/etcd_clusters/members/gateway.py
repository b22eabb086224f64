"""The transport to etcd's JSON gateway: single calls, snapshot streams, and client TLS.

All versions from 3.4 to 3.7 serve the gateway on their client port. The manager uses it instead of
gRPC, whose library alone exceeds the manager's memory budget. `http.client` blocks, so each call
runs in a thread and has a timeout.
"""

from __future__ import annotations

import asyncio
import http.client
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar
from urllib.parse import urlsplit

import msgspec

from decube.kit.errors import Conflict, Invalid, NotFound, Unauthenticated, Unavailable
from decube.kit.http.connections import new_connection
from decube.parts.etcd_clusters.members.messages import GatewayError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.errors import DecubeError
    from decube.parts.etcd_clusters.members.tls import ClientTls

Result = TypeVar("Result")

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


class GatewayTarget(NamedTuple):
    """The destination of a gateway call: a member's client URL, the path, timeout and auth token."""

    url: str
    path: str
    timeout_s: float
    token: str = ""


class Gateway:
    """Sends requests to etcd's JSON gateway. Network failures are raised as `Unavailable`."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self._tls = tls

    async def call(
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
        status, content = await asyncio.to_thread(self._exchange, target, body)
        if status != OK:
            raise error_from_http(target.url, status, content)
        return decode(target.url, content, response_type)

    def _exchange(self, target: GatewayTarget, body: bytes | None) -> tuple[int, bytes]:
        connection = self.connect(target)
        try:
            response = send(connection, target, body)
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            raise unreachable(target.url, error) from error
        finally:
            connection.close()

    def connect(self, target: GatewayTarget) -> http.client.HTTPConnection:
        """Return a connection that opens with its first request."""
        parts = urlsplit(target.url)
        if parts.hostname is None:
            raise Invalid(f'"{target.url}" is not the URL of an etcd member')
        tls = None
        if parts.scheme == "https":
            tls = self._tls.context() if self._tls else ssl.create_default_context()
        return new_connection(parts.hostname, parts.port, timeout_s=target.timeout_s, tls=tls)


def send(
    connection: http.client.HTTPConnection, target: GatewayTarget, body: bytes | None
) -> http.client.HTTPResponse:
    """Send a request, and return the response with its body unread."""
    headers = {"Content-Type": "application/json"}
    if target.token:
        headers["Authorization"] = target.token
    method = "GET" if body is None else "POST"
    connection.request(method, target.path, body=body, headers=headers)
    return connection.getresponse()


def decode(url: str, content: bytes, response_type: type[Result]) -> Result:
    """Decode a JSON response. Raises `Unavailable` if it is malformed."""
    try:
        return msgspec.json.decode(content, type=response_type, strict=False)
    except msgspec.DecodeError as error:
        raise Unavailable(f"{url} did not answer like an etcd member: {error}") from error


def error_from_http(url: str, status: int, content: bytes) -> DecubeError:
    """Convert an HTTP error response to a `DecubeError`."""
    try:
        return error_from_status(url, msgspec.json.decode(content, type=GatewayError, strict=False))
    except msgspec.DecodeError:
        return Unavailable(f"{url} answered with HTTP status {status}")


def error_from_status(url: str, error: GatewayError) -> DecubeError:
    """Convert etcd's gRPC status to a `DecubeError`."""
    message = error.message or error.error
    error_type = _ERROR_TYPES.get(error.code, Unavailable)
    if message.endswith(_TOKEN_ERRORS):
        error_type = Unauthenticated
    return error_type(f"{url}: {message}", said=message)


def unreachable(url: str, error: Exception) -> Unavailable:
    """Return the `Unavailable` error for a member that could not be reached."""
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return Unavailable(f"cannot reach {url}: {reason.lower()}", unreachable=True)
