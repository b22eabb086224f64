"""The standard `grpc.reflection.v1alpha` service, with which clients like grpcurl read the API."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from google.protobuf.descriptor_pool import Default

from decube.kit.grpc.status import StatusCode
from decube.pb import GRPC_POOL
from decube.pb.grpc.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse
from decube.serving.grpc.context import decode_request

if TYPE_CHECKING:
    from collections.abc import Iterable

    from google.protobuf.descriptor import FileDescriptor
    from google.protobuf.descriptor_pool import DescriptorPool

    from decube.serving.grpc.context import CallContext, Handler

_SERVICE_NAME: Final = "grpc.reflection.v1alpha.ServerReflection"


class Reflection:
    """Describes services, and itself."""

    def __init__(self, services: Iterable[str]) -> None:
        self._services = sorted((*services, _SERVICE_NAME))

    def handlers(self) -> dict[str, Handler]:
        """Return the handlers by path."""
        return {f"/{_SERVICE_NAME}/ServerReflectionInfo": self._serve}

    async def _serve(self, context: CallContext) -> None:
        while (content := await context.receive()) is not None:
            request = decode_request(ServerReflectionRequest, content)
            response = ServerReflectionResponse(original_request=request)
            try:
                self._fill_from_any_pool(request, response)
            except KeyError:
                _set_error(response, StatusCode.NOT_FOUND, "not found")
            await context.send(response)

    def _fill_from_any_pool(
        self, request: ServerReflectionRequest, response: ServerReflectionResponse
    ) -> None:
        """Search gRPC's standard messages, then DeCube's."""
        try:
            self._fill_response(request, response, GRPC_POOL)
        except KeyError:
            self._fill_response(request, response, Default())

    def _fill_response(
        self,
        request: ServerReflectionRequest,
        response: ServerReflectionResponse,
        pool: DescriptorPool,
    ) -> None:
        """Add what the request asks for. Raises `KeyError` for an unknown name."""
        match request.WhichOneof("message_request"):
            case "list_services":
                for name in self._services:
                    response.list_services_response.service.add(name=name)
            case "file_by_filename":
                _add_file(response, pool.FindFileByName(request.file_by_filename))
            case "file_containing_symbol":
                _add_file(response, pool.FindFileContainingSymbol(request.file_containing_symbol))
            case "file_containing_extension":
                asked = request.file_containing_extension
                message = pool.FindMessageTypeByName(asked.containing_type)
                extension = pool.FindExtensionByNumber(message, asked.extension_number)
                _add_file(response, pool.FindFileContainingSymbol(extension.full_name))
            case "all_extension_numbers_of_type":
                message = pool.FindMessageTypeByName(request.all_extension_numbers_of_type)
                numbers = sorted(field.number for field in pool.FindAllExtensions(message))
                response.all_extension_numbers_response.base_type_name = message.full_name
                response.all_extension_numbers_response.extension_number.extend(numbers)
            case _:
                _set_error(response, StatusCode.INVALID_ARGUMENT, "invalid argument")


def _add_file(response: ServerReflectionResponse, file: FileDescriptor) -> None:
    """Add a file and all that it imports, each once."""
    files = response.file_descriptor_response.file_descriptor_proto
    if file.serialized_pb not in files:
        files.append(file.serialized_pb)
        for dependency in file.dependencies:
            _add_file(response, dependency)


def _set_error(response: ServerReflectionResponse, code: StatusCode, message: str) -> None:
    response.error_response.error_code = code
    response.error_response.error_message = message
