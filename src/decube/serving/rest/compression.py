"""Compresses large responses for clients on other machines, like `deferredResponseWriter`."""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING, Final

from decube.kit.http.negotiation import GZIP_WINDOW_BITS, accepts_gzip
from decube.kit.offload import offload
from decube.serving.rest.transport.connection import requested_upgrade

if TYPE_CHECKING:
    from decube.serving.rest.asgi import Message, Scope, Send

UNCOMPRESSED_BYTES_MAX: Final = 128 * 1024
"""As in Kubernetes."""
DESCRIBE_EXACT_BYTES: Final = (b"accept-ranges", b"content-encoding", b"etag")
"""The body of a response with one of these headers must stay as it is."""
_GZIP_HEADERS: Final = ((b"content-encoding", b"gzip"), (b"vary", b"Accept-Encoding"))
_BYTES_PER_UNIT: Final = 50
"""For `kit.offload`: zlib releases the GIL, so a thread pays from about 0.3 ms on."""


def wants_compression(scope: Scope) -> bool:
    """Return whether a client accepts gzip and is remote. Locally, sending is faster."""
    client, server = scope["client"], scope["server"]
    if client is None or server is None or client[0] == server[0] or requested_upgrade(scope):
        return False
    accepted = b",".join(value for name, value in scope["headers"] if name == b"accept-encoding")
    return accepts_gzip(accepted.decode("latin-1"))


def with_compression(scope: Scope, send: Send) -> Send:
    """Return a `send` that compresses a finite response, if the client wants that."""
    return _GzipSender(send).send if wants_compression(scope) else send


class _GzipSender:
    """Compresses the ASGI messages of one response."""

    def __init__(self, send: Send) -> None:
        self._send = send
        self._compressor: zlib._Compress | None = None
        self._is_enabled = False

    async def send(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            headers = [header for header in message["headers"] if header[0] != b"content-length"]
            self._is_enabled = not any(name in DESCRIBE_EXACT_BYTES for name, _ in headers)
            if self._is_enabled:
                message = {**message, "headers": [*headers, *_GZIP_HEADERS]}
        elif self._is_enabled:
            body, is_last = message["body"], not message.get("more_body")
            body = await offload(len(body) // _BYTES_PER_UNIT, self._compress, body, is_last)
            message = {**message, "body": body}
        await self._send(message)

    def _compress(self, body: bytes, is_last: bool) -> bytes:  # noqa: FBT001 - for `offload`
        """Compress a part. A compressor takes 256 KiB, so a whole body has one only in here."""
        compressor = self._compressor or zlib.compressobj(zlib.Z_BEST_SPEED, wbits=GZIP_WINDOW_BITS)
        self._compressor = None if is_last else compressor
        return compressor.compress(body) + (compressor.flush() if is_last else b"")
