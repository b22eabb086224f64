"""One call to one member, through etcd's JSON gateway.

All versions from 3.4 to 3.7 have the gateway on their client port. The manager uses it instead of
gRPC, whose library alone takes more memory than a manager may have. `http.client` blocks, so each
call runs in a thread and has a time limit.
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
from decube.parts.etcd_clusters.members.messages import Refusal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.errors import DecubeError
    from decube.parts.etcd_clusters.members.tls import ClientTls

Result = TypeVar("Result")

OK: Final = 200
# Codes of gRPC.
_KINDS: Final[Mapping[int, type[DecubeError]]] = {
    3: Invalid,
    5: NotFound,
    6: Conflict,
    7: Unauthenticated,
    9: Conflict,
    11: Invalid,
    16: Unauthenticated,
}
# etcd calls these invalid arguments, but another token is the remedy.
_WITHOUT_TOKEN: Final = ("user name is empty", "revision of auth store is old")


class Target(NamedTuple):
    """A route of a member, by its client URL."""

    url: str
    path: str
    timeout_s: float
    token: str = ""


class Gateway:
    """Calls members. Everything that a network or a restart can cause is `Unavailable`."""

    def __init__(self, tls: ClientTls | None = None) -> None:
        self._tls = tls

    async def call(
        self, target: Target, request: Mapping[str, object] | None, answer: type[Result]
    ) -> Result:
        """Send a request, or read a page, and decode the answer.

        Raises the kind of error that etcd returned, with its text in `details["said"]`.
        """
        body = None if request is None else msgspec.json.encode(request)
        # msgspec crashes if two threads are the first to decode the same type.
        status, text = await asyncio.to_thread(self._exchange, target, body)
        if status != OK:
            raise refusal(target.url, status, text)
        return decode(target.url, text, answer)

    def _exchange(self, target: Target, body: bytes | None) -> tuple[int, bytes]:
        connection = self.connect(target)
        try:
            response = send(connection, target, body)
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            raise unreachable(target.url, error) from error
        finally:
            connection.close()

    def connect(self, target: Target) -> http.client.HTTPConnection:
        """Return a connection that opens with its first request."""
        parts = urlsplit(target.url)
        if parts.hostname is None:
            raise Invalid(f'"{target.url}" is not the URL of an etcd member')
        tls = None
        if parts.scheme == "https":
            tls = self._tls.context() if self._tls else ssl.create_default_context()
        return new_connection(parts.hostname, parts.port, timeout_s=target.timeout_s, tls=tls)


def send(
    connection: http.client.HTTPConnection, target: Target, body: bytes | None
) -> http.client.HTTPResponse:
    """Send a request and return the beginning of the response."""
    headers = {"Content-Type": "application/json"}
    if target.token:
        headers["Authorization"] = target.token
    method = "GET" if body is None else "POST"
    connection.request(method, target.path, body=body, headers=headers)
    return connection.getresponse()


def decode(url: str, text: bytes, answer: type[Result]) -> Result:
    """Read the JSON of an answer."""
    try:
        return msgspec.json.decode(text, type=answer, strict=False)
    except msgspec.DecodeError as error:
        raise Unavailable(f"{url} did not answer like an etcd member: {error}") from error


def refusal(url: str, status: int, text: bytes) -> DecubeError:
    """Return the error in a response."""
    try:
        return error_of(url, msgspec.json.decode(text, type=Refusal, strict=False))
    except msgspec.DecodeError:
        return Unavailable(f"{url} answered with HTTP status {status}")


def error_of(url: str, refused: Refusal) -> DecubeError:
    """Return the error that etcd describes."""
    said = refused.message or refused.error
    kind = _KINDS.get(refused.code, Unavailable)
    if said.endswith(_WITHOUT_TOKEN):
        kind = Unauthenticated
    return kind(f"{url}: {said}", said=said)


def unreachable(url: str, error: Exception) -> Unavailable:
    """Return the error for a member that did not answer."""
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return Unavailable(f"cannot reach {url}: {reason.lower()}", unreachable=True)
