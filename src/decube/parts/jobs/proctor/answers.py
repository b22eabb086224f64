"""Bodies of Proctor's API as Go reads them, and responses: JSON, or an error as plain text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from decube.kit.errors import Invalid, NotFound
from decube.serving.rest.responses import Response

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from litestar.types import ASGIApp

T = TypeVar("T")

OK, CREATED, NO_CONTENT, BAD_REQUEST, NOT_FOUND, CONFLICT = 200, 201, 204, 400, 404, 409
_TEXT: Final = ((b"content-type", b"text/plain; charset=utf-8"),)


def text(status: int, message: str = "") -> Response:
    """Return a response with a text."""
    return Response(status, message.encode(), _TEXT)


def json(status: int, content: object) -> Response:
    """Return a response with JSON."""
    return Response(status, msgspec.json.encode(content))


def decoded(kind: type[T], body: bytes, message: str) -> T:
    """Decode a body, in which null is an empty value.

    Raises `Invalid` with the message that Proctor has for this route.
    """
    try:
        return msgspec.convert(_without_nulls(msgspec.json.decode(body)), kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(message) from error


def _without_nulls(value: Any) -> Any:  # noqa: ANN401 - what JSON holds
    if isinstance(value, dict):
        return {name: _without_nulls(one) for name, one in value.items() if one is not None}
    if isinstance(value, list):
        return [_without_nulls(one) for one in value if one is not None]
    return value


async def answered(work: Awaitable[ASGIApp]) -> ASGIApp:
    """Return a response, also for the errors that Proctor's client prints."""
    try:
        return await work
    except Invalid as error:
        return text(BAD_REQUEST, error.message)
    except NotFound as error:
        return text(NOT_FOUND, error.message)
