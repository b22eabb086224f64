"""Converts the `Status` errors of the Kubernetes API to the classes of `kit.errors`."""

from __future__ import annotations

import http.client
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

_ERRORS_BY_REASON: Final[Mapping[str, type[DecubeError]]] = {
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
_GONE_REASONS: Final = ("Expired", "Gone")
_SERVER_HINT: Final = "try again; if it persists, run `decube doctor` on a server"
_AGENT_HINT: Final = (
    "`decube nodes list` shows whether the node is ready; `decube doctor` on its machine checks "
    "the agent and its way to the server"
)
_SIMULATED_HINT: Final = "this needs a real node: `decube dev` has one as root with containerd"


def error_from_response(status: int, body: bytes) -> DecubeError:
    """Return the error for an HTTP error response, whose body should be a `Status`."""
    try:
        decoded = msgspec.json.decode(body)
    except msgspec.DecodeError:
        decoded = None
    if not isinstance(decoded, dict) or decoded.get("kind") != "Status":
        if status == http.HTTPStatus.NOT_FOUND:
            return NotFound("the server has no such resource")
        return unexpected_response(f"{status} {http.client.responses.get(status, '')}".rstrip())
    return error_from_status(decoded)


def error_from_status(status: Mapping[str, Any]) -> DecubeError:
    """Return the error that a `Status` object reports."""
    reason, message = str(status.get("reason", "")), str(status.get("message", ""))
    if reason in _GONE_REASONS:
        return Compacted(message, compact_revision=0)
    if reason == "RequestEntityTooLarge":
        return TooLarge(message, limit_bytes=0)
    if reason == "ServiceUnavailable" and message.startswith("the agent of "):
        return Unavailable(message, hint=_AGENT_HINT)
    if reason == "ServiceUnavailable" and " is on the simulated node " in message:
        return Unavailable(message, hint=_SIMULATED_HINT)
    kind = _ERRORS_BY_REASON.get(reason, Invalid)
    return Unavailable(message, hint=_SERVER_HINT) if kind is Unavailable else kind(message)
