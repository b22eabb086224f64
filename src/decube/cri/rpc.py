"""gRPC calls to the Unix sockets of container runtimes, drivers and device plugins.

A call names the types of its request and its response, which identify the method.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Final

from decube.kit.errors import (
    Closed,
    DecubeError,
    Denied,
    Internal,
    NotFound,
    Unavailable,
    Unimplemented,
)
from decube.kit.grpc.status import RpcError, StatusCode
from decube.kit.grpc.transport import Call, Transport

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping
    from pathlib import Path

    from google.protobuf.descriptor import Descriptor
    from google.protobuf.message import Message

    from decube.kit.grpc.transport import Channel

CALL_S_MAX: Final = 120.0
_CONNECT_S_MAX: Final = 20.0
_ERRORS_BY_CODE: Final[Mapping[int, type[DecubeError]]] = {
    StatusCode.NOT_FOUND: NotFound,
    StatusCode.PERMISSION_DENIED: Denied,
    StatusCode.UNAVAILABLE: Unavailable,
    StatusCode.DEADLINE_EXCEEDED: Unavailable,
    StatusCode.UNIMPLEMENTED: Unimplemented,
}
_STARTING: Final = "server is not initialized yet"
"""containerd's error, with the code `UNKNOWN`, until it has recovered its containers."""
_RESPONSE_BYTES_MAX: Final = 128 * 1024 * 1024


class SocketClient:
    """Connects at the first call, and again after a restart of the server.

    Calls raise `DecubeError` with the server's message. `service` replaces the full name of their
    service, for another version of it that has the same messages.
    """

    def __init__(self, socket: Path, service: str = "") -> None:
        self._service = service
        self._socket = socket.absolute()
        self._transport: Transport | None = None
        self._channel: Channel | None = None
        self._is_closed = False

    async def call[Response: Message](
        self, request: Message, response_type: type[Response], timeout_s: float = CALL_S_MAX
    ) -> Response:
        """Make a unary call."""
        call = self._build_call(request, response_type, timeout_s)
        try:
            transport, channel = await self._ensure_connected(min(timeout_s, _CONNECT_S_MAX))
            response, _ = await transport.unary(channel, call, response_type.FromString)
        except RpcError as error:
            raise _translate(error) from error
        return response

    async def stream[Response: Message](
        self, request: Message, response_type: type[Response]
    ) -> AsyncGenerator[Response]:
        """Yield the responses of a server stream."""
        call, decode = self._build_call(request, response_type, None), response_type.FromString
        try:
            transport, channel = await self._ensure_connected(_CONNECT_S_MAX)
            with transport.stream(channel, call, decode, is_bidirectional=False) as stream:
                while responses := await stream.read_until_end():
                    for response in responses:
                        yield response
        except RpcError as error:
            raise _translate(error) from error

    async def is_reachable(self) -> bool:
        """Return whether there is a connection, or one can be made."""
        try:
            await self._ensure_connected(_CONNECT_S_MAX)
        except RpcError, Closed:
            return False
        return True

    def close(self) -> None:
        """Close the connection. Running and later calls raise `Closed`."""
        self._is_closed = True
        if self._transport is not None:
            self._transport.close()

    def _build_call(
        self, request: Message, response_type: type[Message], timeout_s: float | None
    ) -> Call:
        path = _method_path(request.DESCRIPTOR, response_type.DESCRIPTOR, self._service)
        return Call(path, request.SerializeToString(), (), timeout_s, _RESPONSE_BYTES_MAX)

    async def _ensure_connected(self, timeout_s: float) -> tuple[Transport, Channel]:
        if self._is_closed:
            raise Closed(f"the connection to {self._socket} is closed")
        if self._transport is None:
            self._transport = Transport(f"the connection to {self._socket}")
        if self._channel is None or not self._channel.is_ready:
            # Concurrent callers each connect. A replaced connection closes after its calls.
            try:
                self._channel = await self._transport.connect_unix(self._socket, timeout_s)
            except RpcError as error:
                reason = f"cannot connect to {self._socket}: {error.message}"
                raise RpcError(error.code, reason, maybe_sent=False) from error
        return self._transport, self._channel


def is_unreachable(error: DecubeError) -> bool:
    """Return whether an RPC failed with `UNAVAILABLE`, as when nothing listens on the socket."""
    cause = error.__cause__
    return isinstance(cause, RpcError) and cause.code == StatusCode.UNAVAILABLE


def is_deadline_exceeded(error: DecubeError) -> bool:
    """Return whether an RPC failed with `DEADLINE_EXCEEDED`."""
    cause = error.__cause__
    return isinstance(cause, RpcError) and cause.code == StatusCode.DEADLINE_EXCEEDED


@cache
def _method_path(request: Descriptor, response: Descriptor, service_name: str) -> str:
    (path,) = (
        f"/{service_name or service.full_name}/{method.name}"
        for service in request.file.services_by_name.values()
        for method in service.methods
        if (method.input_type, method.output_type) == (request, response)
    )
    return path


def _translate(error: RpcError) -> DecubeError:
    if error.message == _STARTING:
        return Unavailable(error.message)
    return _ERRORS_BY_CODE.get(error.code, Internal)(error.message or error.reason.lower())
