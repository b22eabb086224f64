"""Decodes responses of the REST API; errors become the classes of `kit.errors`."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from decube.client.hints import HINTS_BY_REASON
from decube.kit.errors import (
    ERROR_MAPPINGS,
    Compacted,
    DecubeError,
    Internal,
    Invalid,
    TooLarge,
    Unavailable,
    Unimplemented,
)
from decube.kit.http.decompression import decompress

if TYPE_CHECKING:
    from collections.abc import Mapping

_ERRORS_BY_CODE: Final = {error_class.code: error_class for error_class in ERROR_MAPPINGS}
_DECOMPRESSED_BYTES_MAX: Final = 1 << 30
_ADDRESS_HINT: Final = (
    "is this the REST address of a DeCube server? --address or DECUBE_ADDRESS selects it"
)
_PROXY_HINTS: Final = {
    **dict.fromkeys(
        (301, 302, 303, 307, 308),
        "commands follow no redirect: give its target, often with https://, in --address",
    ),
    **dict.fromkeys(
        (401, 403, 407),
        "a proxy or another server wants its own credentials: let it pass requests with their "
        "Authorization header, or select the DeCube server with --address",
    ),
    **dict.fromkeys(
        (502, 503, 504), "a proxy gets no response: is the server behind it running? try again"
    ),
}


def decode_response(body: bytes, status: int) -> Any:  # noqa: ANN401 - decoded JSON
    """Decode a JSON body. Raises the error that it reports, or `Unavailable` if it is not JSON."""
    try:
        value = json.loads(body)
    except ValueError as error:
        raise unexpected_response(f"{status} and something that is not JSON") from error
    if isinstance(value, dict) and "error" in value and isinstance(value["error"], dict):
        raise _error_from_fields(value["error"], status)
    return value


def error_from_response(status: int, body: bytes) -> DecubeError:
    """Return the error that an HTTP error response reports."""
    try:
        return _error_from_fields(json.loads(body)["error"], status)
    except ValueError, KeyError, TypeError, AttributeError:
        return unexpected_status(status)


def unexpected_status(status: int) -> DecubeError:
    """Return the error for an error response without a body from a DeCube server."""
    if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
        error = TooLarge("the request is too large for a proxy before the server", limit_bytes=0)
        error.details = {"hint": "raise its limit, which is `client_max_body_size` in nginx"}
        return error
    with suppress(ValueError):
        description = f"{status} {HTTPStatus(status).phrase}"
        return unexpected_response(description, _PROXY_HINTS.get(status, _ADDRESS_HINT))
    return unexpected_response(str(status))


def unexpected_response(description: str, hint: str = _ADDRESS_HINT) -> Unavailable:
    """Return the error for a response that cannot come from a DeCube server."""
    return Unavailable(f"the server responded with {description}", hint=hint)


def error_from_code(code: str, message: str) -> DecubeError:
    """Return the error for a code and message embedded in a successful response."""
    return _error_from_fields({"code": code, "message": message}, HTTPStatus.OK)


def _error_from_fields(fields: Mapping[str, Any], status: int) -> DecubeError:
    """Convert the `error` object of a response to an exception."""
    message = str(fields.get("message", f"the server responded with {status}"))
    details = dict(fields.get("details") or {})
    if fields.get("code") == "tls_required":
        return Invalid(
            "the server requires TLS",
            field="address",
            hint="give its CA with --cacert or DECUBE_CACERT, and write https:// in --address",
        )
    if fields.get("code") == "wrong_host":
        return Invalid(message, field="address")
    if fields.get("code") == "unknown_route":
        return Unimplemented(
            "the server has no such route",
            hint="it is older than this command, or this part is disabled in its settings",
        )
    error_class = _ERRORS_BY_CODE.get(str(fields.get("code")), Internal)
    if error_class is Compacted:
        return Compacted(message, compact_revision=int(details.get("compact_revision", 0)))
    if error_class is TooLarge:
        return TooLarge(message, limit_bytes=int(details.get("limit_bytes", 0)))
    error = error_class(message)
    if error_class is Unavailable and details.get("reason") not in HINTS_BY_REASON:
        details = {"hint": "the server is running but cannot do this now: try again", **details}
    error.details = details
    return error


def failure_reason(error: Exception) -> str:
    """Describe a connection error in lower case, for the end of a message."""
    if isinstance(error, TimeoutError):
        return "no response in time"
    # asyncio replaces the system's text. For a name with several addresses it also drops `errno`.
    if failed := re.search(r"\[Errno (\d+)\] Connect call failed", str(error)):
        return os.strerror(int(failed[1])).lower()
    reason = error.strerror if isinstance(error, OSError) else None
    return (reason or str(error) or type(error).__name__).lower()


def decompress_body(body: bytes, content_encoding: str) -> bytes:
    """Decompress the response to a request that accepted gzip. Raises `Unavailable`."""
    if content_encoding.lower() != "gzip" or not body:
        return body
    with suppress(ValueError):
        return decompress(body, _DECOMPRESSED_BYTES_MAX)
    raise unexpected_response("gzip data that is damaged, or expands to more than 1 GiB")
