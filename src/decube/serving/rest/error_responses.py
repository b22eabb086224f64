"""Turns exceptions into REST responses.

Errors of `decube.kit.errors` have the status in `ERROR_MAPPINGS`. An internal error reveals only
its request id.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import structlog

from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    Internal,
    Unauthenticated,
    Unavailable,
    status_codes_for_error,
)
from decube.serving.rest.errors import DENIAL_KEY, REQUEST_ID_KEY, HttpError, error_body
from decube.serving.rest.responses import JSON, Headers, Response
from decube.store.types import QUOTA

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.serving.rest.asgi import Scope

_log = structlog.get_logger("decube.api.rest")

RETRY_AFTER_DEFAULT_S = 1

_UNAUTHENTICATED, _METHOD_NOT_ALLOWED = 401, 405
_TOO_MANY, _INTERNAL, _UNAVAILABLE = 429, 500, 503
_METHODS = ("GET", "POST", "PUT", "DELETE")


def error_response(error: Exception, request_id: str) -> Response:
    """Return the response for any exception."""
    match error:
        case DecubeError():
            return _decube_error_response(error, request_id)
        case HttpError():
            return _response(error.status, error.code, error.message, error.details)
        case _:
            return _internal_error_response(error, request_id)


def handler_error_response(scope: Scope, error: Exception) -> Response:
    """Return the response for an exception of a handler; record a denial for auditing."""
    state = scope["state"]
    if isinstance(error, Denied | Unauthenticated):
        state[DENIAL_KEY] = error.message
    return error_response(error, state.get(REQUEST_ID_KEY, ""))


def _decube_error_response(error: DecubeError, request_id: str) -> Response:
    status = status_codes_for_error(error).http_status
    if status == _INTERNAL:
        # Only internal errors need a traceback.
        cause = {"exc_info": error} if isinstance(error, Internal) else {"error": error.message}
        _log.error("request failed", request_id=request_id, **cause)
    headers: Headers = (JSON,)
    # Waiting does not help against a full quota.
    if status in (_TOO_MANY, _UNAVAILABLE) and error.details.get("reason") != QUOTA:
        wait_s = error.retry_after_s if isinstance(error, Unavailable | Exhausted) else 0
        wait_s = max(RETRY_AFTER_DEFAULT_S, math.ceil(wait_s))
        headers = (JSON, (b"retry-after", b"%d" % wait_s))
    elif status == _UNAUTHENTICATED:
        headers = (JSON, (b"www-authenticate", b'Bearer realm="DeCube"'))
    return _response(status, error.code, error.message, error.details, headers)


def _internal_error_response(error: Exception, request_id: str) -> Response:
    _log.error("request failed", request_id=request_id, exc_info=error)
    return _response(
        _INTERNAL,
        "internal",
        "internal error: the server's log has the cause under this request id",
        {"request_id": request_id},
    )


def allowed_methods(methods: Collection[str]) -> str:
    """Return the header `Allow` for the methods of a path. HEAD works wherever GET does."""
    names = (name for name in _METHODS if name in methods)
    return ", ".join((*names, "OPTIONS")).replace("GET", "GET, HEAD")


def method_not_allowed_response(methods: Collection[str]) -> Response:
    """Return the response to another method than those of a path."""
    allowed = allowed_methods(methods)
    return _response(
        _METHOD_NOT_ALLOWED,
        "method_not_allowed",
        f"this route supports only {allowed}",
        {"allowed": allowed.split(", ")},
        (JSON, (b"allow", allowed.encode())),
    )


def _response(
    status: int,
    code: str,
    message: str,
    details: Mapping[str, object] | None = None,
    headers: Headers = (JSON,),
) -> Response:
    return Response(status, error_body(code, message, details), headers)
