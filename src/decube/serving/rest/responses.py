"""Responses as ASGI applications: a status, headers, and a body in bytes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Receive, Scope, Send

Header = tuple[bytes, bytes]
Headers = Iterable[Header]

JSON = (b"content-type", b"application/json")
NDJSON = (b"content-type", b"application/x-ndjson")
OCTET_STREAM = (b"content-type", b"application/octet-stream")
STREAMED = (b"x-accel-buffering", b"no")
"""Marks an endless response: for nginx, and for access control, which checks each of its chunks."""
_encode = msgspec.json.Encoder().encode


_WITHOUT_LENGTH: Final = (204, 304)
"""RFC 9110, 8.6 forbids a length with 204, and with 304 it would be that of the omitted body."""


class Response:
    """A response whose whole body is in memory."""

    __slots__ = ("body", "headers", "status")

    def __init__(self, status: int, body: bytes, headers: Headers = (JSON,)) -> None:
        self.status = status
        self.body = body
        self.headers = headers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG002
        """Send the response."""
        headers = list(self.headers)
        if self.status not in _WITHOUT_LENGTH:
            headers.append((b"content-length", b"%d" % len(self.body)))
        await send({"type": "http.response.start", "status": self.status, "headers": headers})
        await send({"type": "http.response.body", "body": self.body, "more_body": False})


def json_response(status: int, content: msgspec.Struct, *headers: Header) -> Response:
    """Return a JSON response. It ends with a newline, for the shell prompt after curl."""
    return Response(status, _encode(content) + b"\n", (JSON, *headers))


class Empty(msgspec.Struct, frozen=True):
    """A response without fields."""


class Deleted(msgspec.Struct, frozen=True):
    """The response to a deletion: whether the object existed."""

    deleted: bool
