"""One call as its handler sees it: the client, its metadata, and messages in both directions."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from google.protobuf.message import DecodeError, Message

from decube.kit.errors import Invalid
from decube.kit.grpc.status import StatusCode
from decube.serving.grpc.wire import ACCEPTED_ENCODINGS, CallError, MessageDecoder, frame_message
from decube.serving.rest.transport.connection import EXCHANGE, address_of, certificate_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.serving.grpc.dependencies import GrpcOptions
    from decube.serving.rest.asgi import Scope
    from decube.serving.rest.transport.exchange import Exchange

    Handler = Callable[["CallContext"], Awaitable[Message | None]]
    """Serves a call. It returns the response of a unary call, and sends those of a stream."""

_HEADERS: Final = (
    (b"content-type", b"application/grpc"),
    (b"grpc-accept-encoding", ACCEPTED_ENCODINGS),
)
_START: Final = {"type": "http.response.start", "status": 200, "headers": _HEADERS}
_OK: Final = ((b"grpc-status", b"0"),)


class CallContext:
    """A gRPC call on an HTTP/2 stream."""

    def __init__(self, scope: Scope, options: GrpcOptions, decompression: asyncio.Lock) -> None:
        self._decompression = decompression
        self._scope = scope
        self.exchange: Exchange = scope["extensions"][EXCHANGE]
        self._decoder = MessageDecoder(self.metadata(b"grpc-encoding"), options.message_bytes_max)
        self._message_timeout_s = options.message_timeout_s
        self._has_more_body = True

    @property
    def address(self) -> str:
        """The client's IP address. That of an IPv4 client is never mapped to IPv6."""
        address = address_of(self._scope)
        return address.removeprefix("::ffff:") if "." in address else address

    @property
    def certificate(self) -> bytes | None:
        """The client's certificate in DER, which the handshake has verified."""
        return certificate_of(self._scope)

    def metadata(self, key: bytes) -> str:
        """Return the first value of a key, or ""."""
        for name, value in self._scope["headers"]:
            if name == key:
                return value.decode("latin-1")
        return ""

    async def receive(self, *, is_expected: bool = False) -> bytes | None:
        """Return the client's next message, or None after the last. Raises `CallError`.

        Its time limit begins with its first byte, or now if it `is_expected`.
        """
        deadline_s = None
        while (message := self._decoder.take()) is None and self._has_more_body:
            if not self.exchange.is_body_pending or (self._decoder.is_empty and not is_expected):
                await self._receive_bytes()
                continue
            deadline_s = deadline_s or asyncio.get_running_loop().time() + self._message_timeout_s
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._receive_bytes()
            except TimeoutError:
                reason = f"the message did not arrive within {self._message_timeout_s:g} s"
                raise CallError(StatusCode.DEADLINE_EXCEEDED, reason) from None
        if message is None and not self._decoder.is_empty:
            raise CallError(StatusCode.INTERNAL, "a message is truncated")
        if message is not None and self._decoder.is_compressed:
            return await self._decompress(message)
        return message

    async def _decompress(self, compressed: bytes) -> bytes:
        """Decompress one message in each iteration of the loop, and count it in the budget.

        A kilobyte can become a megabyte. The calls that it evicts end before the next one does.
        """
        async with self._decompression:
            await asyncio.sleep(0)
            message = self._decoder.decompress(compressed)
        if not self.exchange.hold(len(message)):
            raise asyncio.CancelledError
        return message

    async def _receive_bytes(self) -> None:
        event = await self.exchange.receive()
        if event["type"] == "http.disconnect":
            raise asyncio.CancelledError
        self._decoder.feed(event["body"])
        self._has_more_body = event["more_body"]

    async def receive_request(self) -> bytes:
        """Return the message of a call that has only one. Raises `CallError`."""
        if (message := await self.receive(is_expected=True)) is None:
            raise CallError(StatusCode.UNIMPLEMENTED, "the call has no request message")
        return message

    async def send(self, message: Message) -> None:
        """Send a message of a stream, once the client has accepted most of the earlier ones."""
        await self._ensure_started()
        body = frame_message(message.SerializeToString())
        await self.exchange.send({"type": "http.response.body", "body": body, "more_body": True})

    async def succeed(self, response: Message | None) -> None:
        """End the call with OK, after the response of a unary call."""
        body = b"" if response is None else frame_message(response.SerializeToString())
        await self._ensure_started()
        self.exchange.finish(body, _OK)

    def fail(self, error: CallError) -> None:
        """End the call with the status of an error."""
        if self.exchange.is_started:
            self.exchange.finish(b"", error.trailers())
        else:
            # "Trailers-Only": the retry policy of a client repeats no call that has got headers.
            self.exchange.respond(200, [*_HEADERS, *error.trailers()], b"")

    async def _ensure_started(self) -> None:
        if not self.exchange.is_started:
            await self.exchange.send(_START)


def decode_request[Request: Message](message_type: type[Request], content: bytes) -> Request:
    """Decode a message. Raises `Invalid`."""
    try:
        return message_type.FromString(content)
    except DecodeError as error:
        raise Invalid(f"the request is not a {message_type.DESCRIPTOR.full_name}") from error
