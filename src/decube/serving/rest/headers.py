"""Request headers: parsed once for each request, and content negotiation with `Accept`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.http.negotiation import media_type_quality
from decube.serving.rest.errors import HttpError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.serving.rest.asgi import Scope

HEADERS_KEY: Final = "decube.headers"
"""Key of the header fields in the state of the ASGI scope."""

_BAD_REQUEST: Final = 400
_SINGLETON_FIELDS: Final = frozenset({b"host", b"content-type", b"authorization", b"origin"})
"""Fields whose value is not a list. Two lines of one of them contradict each other."""


def join_repeated(lines: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Merge repeated header lines into one value for each lower-case name.

    Several lines of a field mean the same as one line with their values as a list (RFC 9110, 5.3).
    Raises `HttpError` if the field is not a list.
    """
    fields: dict[bytes, bytes] = {}
    for name, value in lines:
        if name not in fields:
            fields[name] = value
        elif name in _SINGLETON_FIELDS:
            decoded_name = name.decode("latin-1")
            raise HttpError(
                _BAD_REQUEST,
                "invalid",
                f"header {decoded_name} is given twice: send one",
                field=decoded_name,
            )
        else:
            fields[name] += b", " + value
    return fields


def headers_of(scope: Scope) -> Mapping[bytes, bytes]:
    """Return the request headers, by lower-case name."""
    headers: Mapping[bytes, bytes] = scope["state"][HEADERS_KEY]
    return headers


def prefers_html(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a client prefers HTML to JSON, as browsers do; `*/*` prefers neither."""
    accept = headers.get(b"accept", b"*/*").decode("latin-1")
    return media_type_quality(accept, "text/html") > media_type_quality(accept, "application/json")
