"""Converts the `Status` errors of the Kubernetes API to the classes of `kit.errors`."""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from decube.client.responses import unexpected_status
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
TRANSIENT_ERRORS: Final = (Unavailable, Exhausted, Internal)
"""Those of an outage or of overload, after which the same request may succeed."""
_GONE_REASONS: Final = ("Expired", "Gone")
_SERVER_HINT: Final = "try again; if it persists, run `decube doctor` on a server"
AGENT_UNREACHABLE: Final = "AgentUnreachable"
SIMULATED_NODE: Final = "SimulatedNode"
"""The reasons of causes that only DeCube's API server sends."""
_HINTS_BY_CAUSE: Final = {
    AGENT_UNREACHABLE: "`decube nodes list` shows whether the node is ready; `decube doctor` on "
    "its machine checks the agent and its way to the server",
    SIMULATED_NODE: "this needs a real node: `decube dev` has one as root with containerd",
}


class NotAuthorized(Denied):
    """The user has no role that allows the creation, whatever the object is like."""


class MissingDependency(Denied):
    """Admission misses another object, which may be about to be created."""


class MissingAccount(MissingDependency):
    """Admission misses the ServiceAccount of a pod."""


class QuotaPending(Denied):
    """The usage of a new ResourceQuota is not counted yet."""


class ObjectInvalid(Invalid):
    """The object fails its own validation, whatever else the cluster has."""


class ObjectMistyped(Internal):
    """An applied object has an unknown field or a wrong type."""


class WebhookFailed(Internal):
    """An admission webhook cannot be called."""


class WebhookMissing(WebhookFailed):
    """The Service of an admission webhook does not exist."""


_ERRORS_BY_TEXT: Final[tuple[tuple[type[DecubeError], str], ...]] = (
    (NotAuthorized, "cannot create resource"),
    (MissingAccount, 'serviceaccount "[^"]*" not found'),
    (MissingDependency, "not found"),
    (QuotaPending, "status unknown"),
    (ObjectInvalid, " is invalid"),
    (ObjectMistyped, "^failed to create typed patch object"),
    (WebhookMissing, 'failed calling webhook.* service "[^"]*" not found'),
    (WebhookFailed, "failed calling webhook"),
)
"""Kubernetes tells these apart only in the message. The first subclass that matches counts."""


def error_from_response(status: int, body: bytes) -> DecubeError:
    """Return the error for an HTTP error response, whose body should be a `Status`."""
    try:
        decoded = json.loads(body)
    except ValueError, RecursionError:
        decoded = None
    if not isinstance(decoded, dict) or decoded.get("kind") != "Status":
        if status == HTTPStatus.NOT_FOUND:
            return NotFound("the server has no such resource")
        return unexpected_status(status)
    return error_from_status(decoded)


def error_from_status(status: Mapping[str, Any]) -> DecubeError:
    """Return the error that a `Status` object reports.

    A `Conflict` has the `reason` of its first cause, and a `NotFound` the missing `resource`.
    DeCube's own routes can add a `hint`.
    """
    error = _error_of_reason(status)
    if hint := (status.get("details") or {}).get("hint"):
        error.details = {**error.details, "hint": str(hint)}
    return error


def _error_of_reason(status: Mapping[str, Any]) -> DecubeError:
    reason, message = str(status.get("reason", "")), str(status.get("message", ""))
    if reason in _GONE_REASONS:
        return Compacted(message, compact_revision=0)
    if reason == "RequestEntityTooLarge":
        return TooLarge(message, limit_bytes=0)
    details = status.get("details") or {}
    cause = str((details.get("causes") or [{}])[0].get("reason", ""))
    kind = _ERRORS_BY_REASON.get(reason, Invalid)
    if kind is Unavailable:
        return Unavailable(message, hint=_HINTS_BY_CAUSE.get(cause, _SERVER_HINT))
    if kind is Conflict and cause:
        return Conflict(message, reason=cause)
    if kind is NotFound and (resource := details.get("kind")):
        return NotFound(message, resource=resource)
    return _narrowest(kind, message)(message)


def _narrowest(kind: type[DecubeError], message: str) -> type[DecubeError]:
    for narrower, pattern in _ERRORS_BY_TEXT:
        if issubclass(narrower, kind) and re.search(pattern, message):
            return narrower
    return kind
