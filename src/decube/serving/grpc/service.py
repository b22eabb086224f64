"""The services of all parts.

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
from decube.model.names import shown
from decube.pb.decube.decube_pb2 import DESCRIPTOR
from decube.serving.grpc.errors import fail

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence

    from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
    from google.protobuf.message import Message
    from grpc.aio import ServicerContext

    from decube.serving.grpc.access import Admitted, GrpcAccess
    from decube.serving.grpc.metrics import GrpcMetrics, MethodMetrics
    from decube.serving.open_streams import OpenStreams, Revocation
    from decube.serving.part import Call, CallWithCaller, CallWithContext, GrpcCall, Stream

SERVICE_NAME: Final = DESCRIPTOR.services_by_name["DeCubeService"].full_name


def services_of(calls: Mapping[str, GrpcCall]) -> dict[str, dict[str, GrpcCall]]:
    """Return the calls of each service by their names."""
    services: dict[str, dict[str, GrpcCall]] = defaultdict(dict)
    for path, call in calls.items():
        service, _, name = path.rpartition("/")
        services[service or SERVICE_NAME][name] = call
    return services


class Services:
    """Makes the handlers of calls. Streams end when `stopping` is set."""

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
                method.name: self._handler(
                    method, calls[method.name], self._metrics.of(f"{prefix}{method.name}")
                )
                for method in service.methods
            },
        )

    def _handler(
        self, method: MethodDescriptor, declared: GrpcCall, metrics: MethodMetrics
    ) -> grpc.RpcMethodHandler[Any, Any]:
        kind = GetMessageClass(method.input_type)
        serve_parsed = self._stream if method.server_streaming else self._respond

        # Parsed here, because grpcio reports invalid bytes as UNKNOWN and logs a traceback.
        async def serve(request: bytes, context: ServicerContext[Any, Any]) -> Any:  # noqa: ANN401
            with metrics.call(context):
                try:
                    message = await self._read(kind, request, declared, context)
                    return await serve_parsed(declared, message, context)
                except Exception as error:  # noqa: BLE001 - every error ends the call
                    await fail(context, error)

        make = (
            grpc.unary_stream_rpc_method_handler
            if method.server_streaming
            else grpc.unary_unary_rpc_method_handler
        )
        serialize = GetMessageClass(method.output_type).SerializeToString
        return make(serve, response_serializer=serialize)

    async def _read(
        self,
        kind: type[Message],
        content: bytes,
        declared: GrpcCall,
        context: ServicerContext[Any, Any],
    ) -> Message:
        """Read a message. Raises `Invalid`, but first what the call raises for its caller."""
        try:
            return kind.FromString(content)
        except DecodeError as error:
            # This also writes an audit entry.
            async with self._access.admit(declared, kind(), context):
                raise Invalid(f"the request is not a {kind.DESCRIPTOR.full_name}") from error

    async def _respond(
        self,
        declared: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: ServicerContext[Any, Any],
    ) -> Any:  # noqa: ANN401 - a message
        if self._access.needs_nothing(declared):
            return await _run(declared, request, context, None)
        async with self._access.admit(declared, request, context) as admitted:
            admitted.response = await _run(declared, request, context, admitted)
        return admitted.response

    async def _stream(
        self,
        declared: GrpcCall,
        request: Any,  # noqa: ANN401 - a message
        context: ServicerContext[Any, Any],
    ) -> None:
        async with self._access.admit(declared, request, context) as admitted:
            admitted.is_stream = True
            admitted.record("response-started")
            messages = cast("Stream", declared.run)(request, admitted.caller)
            revocation = self._streams.add(admitted.permit())
            await send_stream(messages, context.write, admitted.check, revocation, self._stopping)


async def _run(
    declared: GrpcCall,
    request: Any,  # noqa: ANN401 - a message
    context: ServicerContext[Any, Any],
    admitted: Admitted | None,
) -> Any:  # noqa: ANN401 - a message
    if declared.gets_context:
        return await cast("CallWithContext", declared.run)(request, context)
    if declared.gets_caller and admitted is not None:
        return await cast("CallWithCaller", declared.run)(request, admitted.caller)
    return await cast("Call", declared.run)(request)


# MERGED Streams of responses. They end with the permission of their caller, and when the server stops.


async def send_stream(
    messages: AsyncIterator[Any],
    send: Callable[[Any], Awaitable[None]],
    check: Callable[[], Awaitable[None]],
    revocation: Revocation,
    stopping: asyncio.Event,
) -> None:
    """Send all messages, each after a check. Raises what the check raises, and `Unavailable`."""
    stop = asyncio.ensure_future(stopping.wait())
    reading = asyncio.ensure_future(anext(messages, None))
    awaited: set[asyncio.Future[Any]] = {revocation, stop}
    try:
        while True:
            await asyncio.wait(awaited | {reading}, return_when=asyncio.FIRST_COMPLETED)
            if revocation.done():
                raise revocation.result()
            await check()
            if stop.done():
                raise Unavailable("the server stops: call again")
            message = reading.result()
            if message is None:
                return
            await send(message)
            reading = asyncio.ensure_future(anext(messages, None))
    finally:
        revocation.cancel()
        stop.cancel()
        reading.cancel()
        await asyncio.gather(stop, reading, return_exceptions=True)


# MERGED Errors for calls that do not exist, with the call that was probably meant.
# MERGED
# MERGED gRPC's own error is "Method not found!". A frequent cause is a client that was generated for another
# MERGED package.


class UnknownCalls(grpc.GenericRpcHandler):
    """Answers every call. It must be the last handler of a server with these services."""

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

        async def refuse(
            _messages: AsyncIterator[bytes], context: ServicerContext[Any, Any]
        ) -> None:
            await fail(context, Unimplemented(_message(path, self._paths)))

        return grpc.stream_unary_rpc_method_handler(refuse)


def _message(path: str, paths: Sequence[str]) -> str:
    # Without the package first, because it can be the only difference.
    name = path.rpartition("/")[2]
    same = [known for known in paths if known.endswith(f"/{name}")]
    near = same or difflib.get_close_matches(path, paths, n=1)
    hint = f"did you mean {near[0]}?" if near else "reflection lists all calls"
    return f"there is no call {shown(path)}: {hint}"
