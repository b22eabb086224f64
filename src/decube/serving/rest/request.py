"""A REST request whose body is read on demand, so that a denied one costs no memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.serving.rest.asgi import Receive, Scope

_BAD_REQUEST: Final = 400
_TOO_LARGE: Final = 413


class Request:
    """The scope of a request, and its body."""

    __slots__ = ("_body", "_body_bytes_max", "_receive", "scope")

    def __init__(self, scope: Scope, receive: Receive, body_bytes_max: int) -> None:
        self.scope = scope
        self._receive = receive
        self._body_bytes_max = body_bytes_max
        self._body: bytes | None = None

    async def body(self) -> bytes:
        """Return the whole body, any number of times. Raises `HttpError`."""
        if self._body is None:
            self._body = await self._read_body()
        return self._body

    async def _read_body(self) -> bytes:
        self._check_size(int(headers_of(self.scope).get(b"content-length", 0)))
        unfinished = bytearray()
        while (message := await self._receive())["type"] == "http.request":
            chunk = message["body"]
            self._check_size(len(unfinished) + len(chunk))
            if not message.get("more_body"):
                return b"".join((unfinished, chunk))
            unfinished += chunk
        raise HttpError(_BAD_REQUEST, "invalid", "the client disconnected within its request")

    def _check_size(self, size: int) -> None:
        if size > (limit := self._body_bytes_max):
            message = f"the body has more than {limit} bytes"
            raise HttpError(_TOO_LARGE, "too_large", message, limit_bytes=limit)


async def body_chunks(receive: Receive, content: str) -> AsyncIterator[bytes]:
    """Yield a body of any size as it arrives. `content` names it if the client disconnects."""
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise Unavailable(f"the client disconnected before the end of the {content}")
        if message["type"] == "http.request":
            yield message["body"]
            if not message.get("more_body"):
                return
