"""Turns exceptions into REST responses.

Errors of `decube.kit.errors` have the status in `ERROR_MAPPINGS`. An internal error reveals only
its request id.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

import litestar
import structlog
from litestar.exceptions import HTTPException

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

    from litestar.types import Scope

_log = structlog.get_logger("decube.api.rest")

RETRY_AFTER_DEFAULT_S = 1

_UNAUTHENTICATED = 401
_BAD_REQUEST, _NOT_FOUND, _METHOD_NOT_ALLOWED, _TOO_LARGE = 400, 404, 405, 413
_TOO_MANY, _INTERNAL, _UNAVAILABLE = 429, 500, 503
_METHODS = ("GET", "POST", "PUT", "DELETE", "OPTIONS")
_CLIENT_DISCONNECTED = "client disconnected prematurely"


def error_response(error: Exception, body_bytes_max: int, request_id: str) -> Response:
    """Return the response for any exception."""
    match error:
        case DecubeError():
            return _decube_error_response(error, request_id)
        case HttpError():
            return _response(error.status, error.code, error.message, error.details)
        case HTTPException():
            return _litestar_error_response(error, body_bytes_max, request_id)
        case _:
            return _internal_error_response(error, request_id)


def handler_error_response(scope: Scope, error: Exception, body_bytes_max: int) -> Response:
    """Return the response for an exception of a handler; record a denial for auditing."""
    state = scope["state"]
    if isinstance(error, Denied | Unauthenticated):
        state[DENIAL_KEY] = error.message
    return error_response(error, body_bytes_max, state.get(REQUEST_ID_KEY, ""))


def exception_handler(body_bytes_max: int) -> Any:  # noqa: ANN401 - Litestar's own type is Any-ish
    """Return Litestar's handler of exceptions from handlers and routing."""

    def handle(
        request: litestar.Request[Any, Any, Any], error: Exception
    ) -> litestar.Response[bytes]:
        response = handler_error_response(request.scope, error, body_bytes_max)
        return litestar.Response(
            response.body,
            status_code=response.status,
            media_type="application/json",
            headers={
                name.decode(): value.decode() for name, value in response.headers if name != JSON[0]
            },
        )

    return handle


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
    return ", ".join(name for name in _METHODS if name in methods).replace("GET", "GET, HEAD")


def _litestar_error_response(
    error: HTTPException, body_bytes_max: int, request_id: str
) -> Response:
    """Translate an error of Litestar's routing or body limit."""
    match error.status_code:
        case 404:
            return _response(
                _NOT_FOUND, "unknown_route", "there is no such route: see /docs or /openapi.json"
            )
        case 405:
            allowed = allowed_methods((error.headers or {}).get("allow", "").split(", "))
            return _response(
                _METHOD_NOT_ALLOWED,
                "method_not_allowed",
                f"this route supports only {allowed}",
                {"allowed": [method for method in allowed.split(", ") if method]},
                (JSON, (b"allow", allowed.encode())),
            )
        case 413:
            return _response(
                _TOO_LARGE,
                "too_large",
                f"the body has more than {body_bytes_max} bytes",
                {"limit_bytes": body_bytes_max},
            )
        case status if status < _INTERNAL:
            return _response(status, "invalid", error.detail)
        case _ if error.detail == _CLIENT_DISCONNECTED:
            # Litestar reports a 500, which would count as an error of the server.
            return _response(_BAD_REQUEST, "invalid", "the client disconnected within its request")
        case _:
            return _internal_error_response(error, request_id)


def _response(
    status: int,
    code: str,
    message: str,
    details: Mapping[str, object] | None = None,
    headers: Headers = (JSON,),
) -> Response:
    return Response(status, error_body(code, message, details), headers)
