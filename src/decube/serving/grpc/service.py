"""Builds the handlers from the methods of all parts.

For each service, the parts must provide exactly the calls in its descriptor. Calls without the name
of a service belong to `proto.DeCubeService`.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, cast

from google.protobuf.descriptor_pool import Default
from google.protobuf.message_factory import GetMessageClass

from decube.kit.errors import DecubeError, Invalid, Unavailable, require
from decube.kit.tasks import cancel_and_wait
from decube.pb.decube.decube_pb2 import DESCRIPTOR
from decube.serving.grpc.context import decode_request
from decube.serving.grpc.errors import to_call_error

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

    from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
    from google.protobuf.message import Message

    from decube.serving.grpc.access import AuthorizedCall, GrpcAccess
    from decube.serving.grpc.context import CallContext, Handler
    from decube.serving.grpc.metrics import GrpcMetrics
    from decube.serving.open_streams import OpenStreams, Revocation
    from decube.serving.part import Call, CallWithCaller, GrpcCall, Stream

SERVICE_NAME: Final = DESCRIPTOR.services_by_name["DeCubeService"].full_name


def services_of(calls: Mapping[str, GrpcCall]) -> dict[str, dict[str, GrpcCall]]:
    """Group methods by the name of their service."""
    services: dict[str, dict[str, GrpcCall]] = defaultdict(dict)
    for path, call in calls.items():
        service, _, name = path.rpartition("/")
        services[service or SERVICE_NAME][name] = call
    return services


class Services:
    """Creates the handlers of services. Streams end when `stopping` is set."""

    def __init__(
        self,
        metrics: GrpcMetrics,
        access: GrpcAccess,
        streams: OpenStreams,
        stopping: asyncio.Event,
    ) -> None:
        self._streams = streams
        self._metrics = metrics
        self._access = access
        self._stopping = stopping

    def handlers(self, name: str, calls: Mapping[str, GrpcCall]) -> dict[str, Handler]:
        """Return the handlers of one service by path."""
        service: ServiceDescriptor = Default().FindServiceByName(name)
        names = {method.name for method in service.methods}
        require(names == calls.keys(), f"every call of {name} has a function")
        prefix = "" if name == SERVICE_NAME else f"{name}/"
        return {
            f"/{name}/{method.name}": self._create_method_handler(
                method, calls[method.name], f"{prefix}{method.name}"
            )
            for method in service.methods
        }

    def _create_method_handler(
        self, method: MethodDescriptor, call: GrpcCall, label: str
    ) -> Handler:
        message_type = GetMessageClass(method.input_type)
        serve_parsed = self._serve_stream if method.server_streaming else self._serve_unary_call

        async def serve(context: CallContext) -> Message | None:
            if context.exchange.is_body_pending:
                try:
                    await self._access.deny_without_request(call, message_type(), context)
                except DecubeError as error:
                    with self._metrics.call(label):
                        raise to_call_error(error) from error
            content = await context.receive_request()
            with self._metrics.call(label):
                try:
                    request = await self._decode_request(message_type, content, call, context)
                    return await serve_parsed(call, request, context)
                except Exception as error:
                    raise to_call_error(error) from error

        return serve

    async def _decode_request(
        self,
        message_type: type[Message],
        content: bytes,
        call: GrpcCall,
        context: CallContext,
    ) -> Message:
        """Decode a request. Raises `Invalid`, but authorization errors take precedence."""
        try:
            return decode_request(message_type, content)
        except Invalid:
            # This also writes an audit entry.
            async with self._access.authorize(call, message_type(), context):
                raise

    async def _serve_unary_call(
        self,
        call: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: CallContext,
    ) -> Any:  # noqa: ANN401 - a message
        if self._access.can_skip_checks(call):
            return await _run_handler(call, request, None)
        async with self._access.authorize(call, request, context) as authorized:
            authorized.response = await _run_handler(call, request, authorized)
        return authorized.response

    async def _serve_stream(
        self,
        call: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: CallContext,
    ) -> None:
        async with self._access.authorize(call, request, context) as authorized:
            authorized.is_stream = True
            authorized.record("response-started")
            messages = cast("Stream", call.run)(request, authorized.caller)
            revocation = self._streams.add(authorized.permit())
            await send_stream(messages, context.send, authorized.check, revocation, self._stopping)


async def _run_handler(
    call: GrpcCall,
    request: Any,  # noqa: ANN401 - a message
    authorized: AuthorizedCall | None,
) -> Any:  # noqa: ANN401 - a message
    if call.gets_caller and authorized is not None:
        return await cast("CallWithCaller", call.run)(request, authorized.caller)
    return await cast("Call", call.run)(request)


async def send_stream(
    messages: AsyncIterator[Any],
    send: Callable[[Any], Awaitable[None]],
    check: Callable[[], Awaitable[None]],
    revocation: Revocation,
    stopping: asyncio.Event,
) -> None:
    """Send all messages of a server stream, and revalidate the caller before each.

    Raises the error of the check or revocation, and `Unavailable` when the server stops.
    """
    stop = asyncio.ensure_future(stopping.wait())
    next_message = asyncio.ensure_future(anext(messages, None))
    interrupts: set[asyncio.Future[Any]] = {revocation, stop}
    try:
        while True:
            await asyncio.wait(interrupts | {next_message}, return_when=asyncio.FIRST_COMPLETED)
            if revocation.done():
                raise revocation.result()
            await check()
            if stop.done():
                raise Unavailable("the server stops: call again")
            message = next_message.result()
            if message is None:
                return
            await send(message)
            next_message = asyncio.ensure_future(anext(messages, None))
    finally:
        revocation.cancel()
        await cancel_and_wait(stop, next_message)
