"""Decodes responses of the REST API; errors become the kinds of `kit.errors`."""

from __future__ import annotations

import http.client
import json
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

if TYPE_CHECKING:
    from collections.abc import Mapping

_KINDS: Final = {kind.code: kind for kind in ERROR_MAPPINGS}


def decode_response(text: bytes, status: int) -> Any:  # noqa: ANN401 - what JSON holds
    """Return the JSON of a response. Raises the error in it, and `Unavailable` for other text."""
    try:
        value = json.loads(text)
    except ValueError as error:
        raise unexpected_response(f"{status} with something that is not JSON") from error
    if isinstance(value, dict) and "error" in value and isinstance(value["error"], dict):
        raise _error_in(value["error"], status)
    return value


def error_from_response(status: int, text: bytes) -> DecubeError:
    """Return the error for a response with an error status."""
    try:
        return _error_in(json.loads(text)["error"], status)
    except (ValueError, KeyError, TypeError):
        return unexpected_response(f"{status} {http.client.responses.get(status, '')}".rstrip())


def unexpected_response(answered: str) -> Unavailable:
    """Return the error for a response that no DeCube server sends."""
    return Unavailable(
        f"the server answered {answered}",
        hint="is this the REST address of a DeCube server? --address or DECUBE_ADDRESS selects it",
    )


def error_from_code(code: str, message: str) -> DecubeError:
    """Return an error from a code and message that a server reported within a status."""
    return _error_in({"code": code, "message": message}, http.HTTPStatus.OK)


def _error_in(answer: Mapping[str, Any], status: int) -> DecubeError:
    """Return the error that the server answered."""
    message = str(answer.get("message", f"the server answered {status}"))
    details = dict(answer.get("details") or {})
    if answer.get("code") == "tls_required":
        return Invalid(
            "the server requires TLS",
            field="address",
            hint="give its CA with --cacert or DECUBE_CACERT, and write https:// in --address",
        )
    if answer.get("code") == "unknown_route":
        return Unimplemented(
            "the server has no such route",
            hint="it is older than this command, or this part is disabled in its settings",
        )
    kind = _KINDS.get(str(answer.get("code")), Internal)
    if kind is Compacted:
        return Compacted(message, compact_revision=int(details.get("compact_revision", 0)))
    if kind is TooLarge:
        return TooLarge(message, limit_bytes=int(details.get("limit_bytes", 0)))
    error = kind(message)
    if kind is Unavailable and details.get("reason") not in HINTS_BY_REASON:
        details = {"hint": "the server is running but cannot do this now: try again", **details}
    error.details = details
    return error


def failure_reason(error: Exception) -> str:
    """Return why a connection failed, as the end of a sentence."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, http.client.IncompleteRead):
        return "the connection was closed"
    reason = error.strerror if isinstance(error, OSError) else None
    return (reason or str(error) or type(error).__name__).lower()
