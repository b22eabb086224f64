"""Errors over REST. Every error has the body `{"error": {"code", "message", "details"}}`.

Errors of HTTP itself (routes, methods, media types, bodies) are `HttpError`s.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.errors import (
        DecubeError,
    )


_encode = msgspec.json.Encoder(enc_hook=str).encode

REQUEST_ID_KEY = "decube.request_id"
"""Key of the request id in the state of the ASGI scope."""

DENIAL_KEY = "decube.denial"
"""Key of the reason why a request was denied, for the audit log."""


class ErrorDetail(msgspec.Struct, frozen=True):
    """An error. `details` contains machine-readable fields."""

    code: str
    message: str
    details: dict[str, Any]


class ErrorBody(msgspec.Struct, frozen=True):
    """The body of every error."""

    error: ErrorDetail


class HttpError(Exception):
    """An error of the HTTP layer, such as an unsupported media type, with its status."""

    def __init__(self, status: int, code: str, message: str, **details: object) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.message = message
        self.details: Mapping[str, object] = details


def error_body(code: str, message: str, details: Mapping[str, object] | None = None) -> bytes:
    """Return the body of an error, with a newline."""
    return _encode(ErrorBody(ErrorDetail(code, message, dict(details or {})))) + b"\n"


def error_detail(error: DecubeError) -> ErrorDetail:
    """Convert an error for the last line of a stream."""
    return ErrorDetail(error.code, error.message, dict(error.details))
