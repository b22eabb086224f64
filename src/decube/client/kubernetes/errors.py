"""Errors of the Kubernetes API as the kinds of `kit.errors`."""

from __future__ import annotations

import http
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.client.responses import unexpected_response
from decube.kit.errors import (
    AlreadyExists,
    Compacted,
    Conflict,
    DecubeError,
    Denied,
    Exhausted,
    Internal,
    Invalid,
    NotFound,
    TooLarge,
    Unauthenticated,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

_KINDS: Final[Mapping[str, type[DecubeError]]] = {
    "AlreadyExists": AlreadyExists,
    "Conflict": Conflict,
    "Forbidden": Denied,
    "InternalError": Internal,
    "NotFound": NotFound,
    "ServerTimeout": Unavailable,
    "ServiceUnavailable": Unavailable,
    "Timeout": Unavailable,
    "TooManyRequests": Exhausted,
    "Unauthorized": Unauthenticated,
}
_GONE: Final = ("Expired", "Gone")


def error_from_response(status: int, text: bytes) -> DecubeError:
    """Return the error for a response with an error status."""
    try:
        found = msgspec.json.decode(text)
    except msgspec.DecodeError:
        found = None
    if not isinstance(found, dict) or found.get("kind") != "Status":
        if status == http.HTTPStatus.NOT_FOUND:
            return NotFound("the server has no such resource")
        return unexpected_response(f"{status} {http.client.responses.get(status, '')}".rstrip())
    return error_from_status(found)


def error_from_status(status: Mapping[str, Any]) -> DecubeError:
    """Return the error that a `Status` object reports."""
    reason, message = str(status.get("reason", "")), str(status.get("message", ""))
    if reason in _GONE:
        return Compacted(message, compact_revision=0)
    if reason == "RequestEntityTooLarge":
        return TooLarge(message, limit_bytes=0)
    return _KINDS.get(reason, Invalid)(message)
