"""The application of the gRPC port: it admits a call, runs its handler, and sends its status.

A handler is cancelled at the call's deadline, and when the client cancels or disconnects.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unimplemented
from decube.kit.grpc.status import StatusCode
from decube.kit.text import closest_match
from decube.model.names import quoted
from decube.serving.grpc.context import CallContext
from decube.serving.grpc.errors import to_call_error
from decube.serving.grpc.wire import CallError, parse_timeout_s
from decube.serving.rest.transport.connection import on_disconnect, respond_in_one_write

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from google.protobuf.message import Message

    from decube.serving.grpc.context import Handler
    from decube.serving.grpc.dependencies import GrpcOptions
    from decube.serving.rest.asgi import Receive, Scope, Send

METADATA_BYTES_MAX: Final = 16 << 10
# A web page cannot send this type to another origin without its consent.
_CONTENT_TYPE: Final = re.compile(r"application/grpc($|[+;])")
_NOT_GRPC: Final = b"this port serves only gRPC\n"
_NOT_GRPC_HEADERS: Final = (
    (b"content-type", b"text/plain"),
    (b"content-length", b"%d" % len(_NOT_GRPC)),
)


class GrpcApplication:
    """Serves the handlers of paths such as `/proto.DeCubeService/GetPod`."""

    def __init__(self, handlers: Mapping[str, Handler], options: GrpcOptions) -> None:
        self._handlers = handlers
        self._options = options
        self._running_calls = 0

    async def __call__(self, scope: Scope, _receive: Receive, _send: Send) -> None:
        """Serve one call."""
        context = CallContext(scope, self._options.message_bytes_max)
        if scope["method"] != "POST" or not _CONTENT_TYPE.match(context.metadata(b"content-type")):
            respond_in_one_write(scope, 415, _NOT_GRPC_HEADERS, _NOT_GRPC)
            return
        if task := asyncio.current_task():
            on_disconnect(scope, task.cancel)
        self._running_calls += 1
        try:
            await context.succeed(await _run_until_deadline(self._admit(scope), context))
        except Exception as error:  # noqa: BLE001 - every error ends the call
            context.fail(to_call_error(error))
        finally:
            self._running_calls -= 1
            on_disconnect(scope, None)

    def _admit(self, scope: Scope) -> Handler:
        """Return the handler of a call. Raises `CallError` and `Unimplemented`."""
        if self._running_calls > self._options.calls_max:
            raise CallError(StatusCode.RESOURCE_EXHAUSTED, "too many calls at once: try again")
        size = len(scope["raw_path"]) + sum(len(name + value) for name, value in scope["headers"])
        if size > METADATA_BYTES_MAX:
            reason = f"the metadata is too large ({size} vs. {METADATA_BYTES_MAX})"
            raise CallError(StatusCode.RESOURCE_EXHAUSTED, reason)
        path = scope["raw_path"].decode()
        if (handler := self._handlers.get(path)) is None:
            raise Unimplemented(_unknown_call_message(path, self._handlers))
        return handler


async def _run_until_deadline(handler: Handler, context: CallContext) -> Message | None:
    deadline = asyncio.timeout(parse_timeout_s(context.metadata(b"grpc-timeout")))
    try:
        async with deadline:
            return await handler(context)
    except TimeoutError as error:
        if not deadline.expired():
            raise
        raise CallError(StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from error


def _unknown_call_message(path: str, paths: Collection[str]) -> str:
    # Without the package first: a frequent cause is a client that was generated for another one.
    name = path.rpartition("/")[2]
    same_name = [valid_path for valid_path in paths if valid_path.endswith(f"/{name}")]
    closest = same_name[0] if same_name else closest_match(path, paths)
    hint = f"did you mean {closest}?" if closest else "reflection lists all calls"
    return f"there is no call {quoted(path)}: {hint}"
