"""The services of all parts.

For each service, the parts must provide exactly the calls in its descriptor. Calls without the name
of a service belong to `proto.DeCubeService`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, cast

import grpc
from google.protobuf.descriptor_pool import Default
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from decube.kit.errors import Invalid, require
from decube.pb.decube.decube_pb2 import DESCRIPTOR
from decube.serving.grpc.errors import fail
from decube.serving.grpc.streams import send_stream

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Mapping

    from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
    from google.protobuf.message import Message
    from grpc.aio import ServicerContext

    from decube.serving.grpc.access import Admitted, GrpcAccess
    from decube.serving.grpc.metrics import GrpcMetrics, MethodMetrics
    from decube.serving.open_streams import OpenStreams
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
