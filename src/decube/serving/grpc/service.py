"""Builds grpcio's handlers from the methods of all parts.

For each service, the parts must provide exactly the calls in its descriptor. Calls without the name
of a service belong to `proto.DeCubeService`.
"""

from __future__ import annotations

import asyncio
import difflib
from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, cast

import grpc
from google.protobuf.descriptor_pool import Default
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from decube.kit.errors import Invalid, Unavailable, Unimplemented, require
from decube.kit.tasks import cancel_and_wait
from decube.model.names import quoted
from decube.pb.decube.decube_pb2 import DESCRIPTOR
from decube.serving.grpc.errors import fail

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence

    from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
    from google.protobuf.message import Message
    from grpc.aio import ServicerContext

    from decube.serving.grpc.access import AuthorizedCall, GrpcAccess
    from decube.serving.grpc.metrics import GrpcMetrics, MethodMetrics
    from decube.serving.open_streams import OpenStreams, Revocation
    from decube.serving.part import Call, CallWithCaller, CallWithContext, GrpcCall, Stream

SERVICE_NAME: Final = DESCRIPTOR.services_by_name["DeCubeService"].full_name


def services_of(calls: Mapping[str, GrpcCall]) -> dict[str, dict[str, GrpcCall]]:
    """Group methods by the name of their service."""
    services: dict[str, dict[str, GrpcCall]] = defaultdict(dict)
    for path, call in calls.items():
        service, _, name = path.rpartition("/")
        services[service or SERVICE_NAME][name] = call
    return services


class Services:
    """Creates the grpcio handlers of services. Streams end when `stopping` is set."""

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

    def handler(self, name: str, calls: Mapping[str, GrpcCall]) -> grpc.GenericRpcHandler:
        """Return the handler of one service."""
        service: ServiceDescriptor = Default().FindServiceByName(name)
        names = {method.name for method in service.methods}
        require(names == calls.keys(), f"every call of {name} has a function")
        prefix = "" if name == SERVICE_NAME else f"{name}/"
        return grpc.method_handlers_generic_handler(
            name,
            {
                method.name: self._create_method_handler(
                    method, calls[method.name], self._metrics.of(f"{prefix}{method.name}")
                )
                for method in service.methods
            },
        )

    def _create_method_handler(
        self, method: MethodDescriptor, call: GrpcCall, metrics: MethodMetrics
    ) -> grpc.RpcMethodHandler[Any, Any]:
        message_type = GetMessageClass(method.input_type)
        serve_parsed = self._serve_stream if method.server_streaming else self._serve_unary_call

        # Parsed here, because grpcio reports invalid bytes as UNKNOWN and logs a traceback.
        async def serve(request: bytes, context: ServicerContext[Any, Any]) -> Any:  # noqa: ANN401
            with metrics.call(context):
                try:
                    message = await self._decode_request(message_type, request, call, context)
                    return await serve_parsed(call, message, context)
                except Exception as error:  # noqa: BLE001 - every error ends the call
                    await fail(context, error)

        make_handler = (
            grpc.unary_stream_rpc_method_handler
            if method.server_streaming
            else grpc.unary_unary_rpc_method_handler
        )
        serialize = GetMessageClass(method.output_type).SerializeToString
        return make_handler(serve, response_serializer=serialize)

    async def _decode_request(
        self,
        message_type: type[Message],
        content: bytes,
        call: GrpcCall,
        context: ServicerContext[Any, Any],
    ) -> Message:
        """Decode a request. Raises `Invalid`, but authorization errors take precedence."""
        try:
            return message_type.FromString(content)
        except DecodeError as error:
            # This also writes an audit entry.
            async with self._access.authorize(call, message_type(), context):
                raise Invalid(
                    f"the request is not a {message_type.DESCRIPTOR.full_name}"
                ) from error

    async def _serve_unary_call(
        self,
        call: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: ServicerContext[Any, Any],
    ) -> Any:  # noqa: ANN401 - a message
        if self._access.can_skip_checks(call):
            return await _run_handler(call, request, context, None)
        async with self._access.authorize(call, request, context) as authorized:
            authorized.response = await _run_handler(call, request, context, authorized)
        return authorized.response

    async def _serve_stream(
        self,
        call: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: ServicerContext[Any, Any],
    ) -> None:
        async with self._access.authorize(call, request, context) as authorized:
            authorized.is_stream = True
            authorized.record("response-started")
            messages = cast("Stream", call.run)(request, authorized.caller)
            revocation = self._streams.add(authorized.permit())
            await send_stream(messages, context.write, authorized.check, revocation, self._stopping)


async def _run_handler(
    call: GrpcCall,
    request: Any,  # noqa: ANN401 - a message
    context: ServicerContext[Any, Any],
    authorized: AuthorizedCall | None,
) -> Any:  # noqa: ANN401 - a message
    if call.gets_context:
        return await cast("CallWithContext", call.run)(request, context)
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


class UnknownCalls(grpc.GenericRpcHandler):
    """Fails calls of unknown methods with a suggestion. Register it as the last handler.

    gRPC's own error is "Method not found!". A frequent cause is a client that was generated for
    another package.
    """

    def __init__(self, services: Iterable[str]) -> None:
        self._paths = [
            f"/{name}/{method.name}"
            for name in services
            for method in Default().FindServiceByName(name).methods
        ]

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any]:
        """Return a handler that fails before it reads a message."""
        path = str(handler_call_details.method)

        async def reject(
            _messages: AsyncIterator[bytes], context: ServicerContext[Any, Any]
        ) -> None:
            await fail(context, Unimplemented(_unknown_call_message(path, self._paths)))

        return grpc.stream_unary_rpc_method_handler(reject)


def _unknown_call_message(path: str, paths: Sequence[str]) -> str:
    # Without the package first, because it can be the only difference.
    name = path.rpartition("/")[2]
    same_name = [valid_path for valid_path in paths if valid_path.endswith(f"/{name}")]
    closest = same_name or difflib.get_close_matches(path, paths, n=1)
    hint = f"did you mean {closest[0]}?" if closest else "reflection lists all calls"
    return f"there is no call {quoted(path)}: {hint}"
