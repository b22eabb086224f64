"""The application of the gRPC port: it admits a call, runs its handler, and sends its status.

A handler is cancelled at the call's deadline, and when the client cancels or disconnects.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, Protocol

from decube.access.users import ANONYMOUS
from decube.kit.grpc.status import StatusCode
from decube.serving.grpc.context import CallContext
from decube.serving.grpc.wire import CallError, parse_timeout_s
from decube.serving.rest.transport.connection import EXCHANGE, on_disconnect, respond_in_one_write

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.guard import Guard
    from decube.serving.grpc.dependencies import GrpcOptions
    from decube.serving.rest.asgi import Receive, Scope, Send
    from decube.serving.rest.transport.exchange import Exchange

METADATA_BYTES_MAX: Final = 16 << 10
# A web page cannot send this type to another origin without its consent.
_CONTENT_TYPE: Final = re.compile(r"application/grpc($|[+;])")
_NOT_GRPC: Final = b"this port serves only gRPC\n"
_NOT_GRPC_HEADERS: Final = (
    (b"content-type", b"text/plain"),
    (b"content-length", b"%d" % len(_NOT_GRPC)),
)


class CallRouter(Protocol):
    """The handlers of a server."""

    async def serve(self, path: str, context: CallContext) -> None:
        """Run the handler of a call, and end the call with OK. Raises only `CallError`."""
        ...


class GrpcApplication:
    """Serves calls. Their limits and deadlines also apply while they wait for the router."""

    def __init__(
        self, ensure_router: Callable[[], Awaitable[CallRouter]], options: GrpcOptions, guard: Guard
    ) -> None:
        self._ensure_router = ensure_router
        self._options = options
        self._guard = guard
        self._running_calls = 0
        self._decompression = {is_admitted: asyncio.Lock() for is_admitted in (False, True)}

    async def __call__(self, scope: Scope, _receive: Receive, _send: Send) -> None:
        """Serve one call."""
        exchange: Exchange = scope["extensions"][EXCHANGE]
        if not self._guard.is_on:
            exchange.admit(ANONYMOUS)
        # The calls of unknown clients have their own share of the budget, and take no user's place.
        is_counted = exchange.is_admitted
        context = CallContext(scope, self._options, self._decompression[is_counted])
        if scope["method"] != "POST" or not _CONTENT_TYPE.match(context.metadata(b"content-type")):
            respond_in_one_write(scope, 415, _NOT_GRPC_HEADERS, _NOT_GRPC)
            return
        if task := asyncio.current_task():
            on_disconnect(scope, task.cancel)
        self._running_calls += is_counted
        try:
            self._check_limits(scope, is_counted=is_counted)
            async with asyncio.timeout(parse_timeout_s(context.metadata(b"grpc-timeout"))):
                router = await self._ensure_router()
                await router.serve(scope["raw_path"].decode(errors="replace"), context)
        except TimeoutError:
            context.fail(CallError(StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"))
        except CallError as error:
            context.fail(error)
        finally:
            self._running_calls -= is_counted
            on_disconnect(scope, None)

    def _check_limits(self, scope: Scope, *, is_counted: bool) -> None:
        """Raise `CallError` if a call exceeds a limit."""
        if is_counted and self._running_calls > self._options.calls_max:
            raise CallError(StatusCode.RESOURCE_EXHAUSTED, "too many calls at once: try again")
        size = len(scope["raw_path"]) + sum(len(name + value) for name, value in scope["headers"])
        if size > METADATA_BYTES_MAX:
            reason = f"the metadata is too large ({size} vs. {METADATA_BYTES_MAX})"
            raise CallError(StatusCode.RESOURCE_EXHAUSTED, reason)
