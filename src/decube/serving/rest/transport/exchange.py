"""A request of the native server as ASGI's `receive` and `send`.

The server's thread has the buffers. An exchange waits only when the request's is empty or the
response's is full, and any change wakes all its waiters, which then look again.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.access.users import ANONYMOUS, SERVICE_ACCOUNT_PREFIX, User

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube import _native
    from decube.kit.flusher import Flusher
    from decube.serving.rest.asgi import Message

_START: Final = "http.response.start"
_BODY: Final = "http.response.body"
_BYTES_BETWEEN_YIELDS: Final = 64 << 10


class Exchange:
    """One request and its response."""

    __slots__ = (
        "_body",
        "_bytes_since_yield",
        "_changed",
        "_flusher",
        "_has_request",
        "_is_full",
        "_native",
        "_on_disconnect",
        "is_complete",
        "is_disconnected",
        "is_started",
    )

    def __init__(self, native: _native.HttpExchange, flusher: Flusher, body: bytes | None) -> None:
        """`body` is None if it is still arriving."""
        self._native = native
        self._flusher = flusher
        self._body = body
        self._has_request = False
        self._is_full = False
        self._bytes_since_yield = 0
        self._changed: asyncio.Event | None = None
        self._on_disconnect: Callable[[], object] | None = None
        self.is_started = False
        self.is_complete = False
        self.is_disconnected = False

    @property
    def is_body_pending(self) -> bool:
        """Whether the request's body did not arrive with its head, and is not read to its end."""
        return self._body is None and not self._has_request

    @property
    def is_admitted(self) -> bool:
        """Whether this or an earlier request of the connection was admitted."""
        return self._native.is_admitted()

    def admit(self, user: User) -> None:
        """Count the connection for a user, instead of among unknown clients.

        Anonymous clients are one user, and so are the service accounts of a namespace: it is easy
        to be many of them. The former do not replace a user that the connection has had.
        """
        if user is ANONYMOUS and self._native.is_admitted():
            return
        name = user.name
        if name.startswith(SERVICE_ACCOUNT_PREFIX):
            name = name.rpartition(":")[0]
        self._native.admit(name)

    def stream_body(self) -> None:
        """Count only the unread part of the body in the budget, since the handler keeps none."""
        self._native.stream_body()

    def hold(self, size: int) -> bool:
        """Count what the handler holds beside head and body. False if that evicts its client."""
        return self._native.hold(size)

    async def receive(self) -> Message:
        """Return the next part of the body. After the last, wait for the end of the exchange."""
        if (body := self._body) is not None:
            self._body, self._has_request = None, True
            return {"type": "http.request", "body": body, "more_body": False}
        while not (self.is_disconnected or self.is_complete):
            if not self._has_request:
                body, self._has_request = self._read()
                if body or self._has_request:
                    return {
                        "type": "http.request",
                        "body": body,
                        "more_body": not self._has_request,
                    }
            await self._wait_for_change()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        """Send a part of the response, once the client has accepted most of the earlier ones."""
        while self._is_full and not self.is_disconnected and self._native.is_full():
            await self._wait_for_change()
        if not self.is_disconnected:
            self._write(message)
        if message.get("more_body"):
            self._bytes_since_yield += len(message.get("body", b""))
            # Without a client the buffer never fills, and the disconnect arrives through the loop.
            if self._bytes_since_yield >= _BYTES_BETWEEN_YIELDS:
                self._bytes_since_yield = 0
                await asyncio.sleep(0)

    def _write(self, message: Message) -> None:
        if self.is_complete or message["type"] != (_BODY if self.is_started else _START):
            raise RuntimeError(f"the ASGI message {message['type']} is out of order")
        if not self.is_started:
            self._native.start(message["status"], message.get("headers", ()))
            self.is_started = True
            self._flusher.flush_soon()
        elif message.get("more_body"):
            self._is_full = self._native.write(message.get("body", b""), is_last=False)
            self._flusher.flush_soon()
        else:
            self._native.write(message.get("body", b""), is_last=True)
            self._complete()

    def respond(self, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes) -> None:
        """Send a complete response, without waiting."""
        self._native.respond(status, headers, body)
        self.is_started = True
        self._complete()

    def finish(self, body: bytes, trailers: Iterable[tuple[bytes, bytes]]) -> None:
        """Complete a started response of HTTP/2 with trailers, without waiting."""
        self._native.finish(body, trailers)
        self._complete()

    async def get(self) -> bytes:
        """Return the next bytes that the client sends after a 101, and b"" at their end."""
        while not (received := self._read()[0]) and not self.is_disconnected:
            await self._wait_for_change()
        return received

    def get_nowait(self) -> bytes:
        """Return the bytes after a 101 that have arrived, if any."""
        return self._read()[0]

    def allow_pause(self, seconds: int) -> None:
        """Let the client stop reading for this time beyond the timeout. Precedes the response."""
        self._native.allow_pause(seconds)

    def abort(self) -> None:
        """End an incomplete response, so that the client sees the failure."""
        self._native.abort()
        self._flusher.flush_soon()
        self.notify(is_disconnected=True)

    def set_on_disconnect(self, callback: Callable[[], object] | None) -> None:
        """Set the function that is called soon after the client is gone, or remove it."""
        self._on_disconnect = callback
        self._schedule_on_disconnect()

    def notify(self, *, is_disconnected: bool) -> None:
        """Wake the waiters after a change."""
        if is_disconnected and not self.is_disconnected:
            self.is_disconnected = True
            self._schedule_on_disconnect()
        if (changed := self._changed) is not None:
            self._changed = None
            changed.set()

    def _read(self) -> tuple[bytes, bool]:
        self._flusher.flush_soon()  # The server may have waited for room.
        return self._native.read()

    def _complete(self) -> None:
        self.is_complete = True
        self._flusher.flush_in_small_batches()
        if self._changed is not None:
            self.notify(is_disconnected=False)

    async def _wait_for_change(self) -> None:
        if self._changed is None:
            self._changed = asyncio.Event()
        await self._changed.wait()

    def _schedule_on_disconnect(self) -> None:
        if self.is_disconnected and self._on_disconnect is not None:
            asyncio.get_running_loop().call_soon(self._call_on_disconnect)

    def _call_on_disconnect(self) -> None:
        callback, self._on_disconnect = self._on_disconnect, None
        if callback is not None:
            callback()
