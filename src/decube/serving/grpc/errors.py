"""Converts DeCube's errors to gRPC statuses and to the error fields of responses.

Expected errors, like an absent pod, are fields of the response, and the call succeeds: `success` or
`found` is false, and `error` has the reason. The released API requires this. All other errors end
the call with the code in `ERROR_MAPPINGS` and a google.rpc.Status. It contains an ErrorInfo
(reason: the error code; metadata: the details) and, if a retry can help, a RetryInfo. Methods whose
response has no `error` field fail in this way for every error.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, TypedDict

import structlog

from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    DecubeError,
    Exhausted,
    Internal,
    Invalid,
    NotFound,
    Unavailable,
    status_codes_for_error,
)
from decube.kit.grpc.status import StatusCode
from decube.pb.grpc import status_pb2
from decube.serving.grpc.wire import CallError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

_log = structlog.get_logger("decube.api.grpc")

EXPECTED = (Invalid, NotFound, AlreadyExists, Conflict)
"""The errors that are part of a response."""

ERROR_DOMAIN = "decube"
_SERVER_ERROR = 500


class ErrorFields(TypedDict):
    """The fields of a response that describe an error."""

    error: str
    error_code: str
    current_resource_version: str


def describe(error: DecubeError) -> ErrorFields:
    """Return the error fields of a response message."""
    version = str(error.details.get("resource_version", ""))
    return ErrorFields(error=error.message, error_code=error.code, current_resource_version=version)


def to_call_error(error: Exception) -> CallError:
    """Return the gRPC status of an error, and log it if it is the server's fault."""
    if isinstance(error, CallError):
        return error
    if not isinstance(error, DecubeError):
        _log.error("call failed", exc_info=error)
        error = Internal("internal error: see the server's log")
    elif isinstance(error, Internal):
        _log.error("call failed", exc_info=error)
    elif status_codes_for_error(error).http_status == _SERVER_ERROR:
        _log.error("call failed", error=error.message)
    code = StatusCode[status_codes_for_error(error).grpc_code]
    status = status_pb2.Status(code=code, message=error.message)
    for detail in _details(error):
        status.details.add().Pack(detail)
    return CallError(code, error.message, status.SerializeToString())


def _details(error: DecubeError) -> Iterator[Message]:
    metadata = {name: str(value) for name, value in error.details.items()}
    yield status_pb2.ErrorInfo(reason=error.code, domain=ERROR_DOMAIN, metadata=metadata)
    if isinstance(error, Unavailable) or (isinstance(error, Exhausted) and error.retry_after_s):
        retry = status_pb2.RetryInfo()
        retry.retry_delay.seconds = math.ceil(error.retry_after_s)
        yield retry
