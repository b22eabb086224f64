"""Header fields of a request, read once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.serving.rest.errors import HttpError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from litestar.types import Scope

HEADERS_KEY: Final = "decube.headers"
"""Key of the header fields in the state of the ASGI scope."""

_BAD_REQUEST: Final = 400
_SINGLE: Final = frozenset({b"host", b"content-type", b"authorization", b"origin"})
"""Fields whose value is not a list. Two lines of one of them contradict each other."""


def join_repeated(lines: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return the value of each field, by its name in lower case, when a name has several lines.

    Several lines of a field mean the same as one line with their values as a list (RFC 9110, 5.3).
    Raises `HttpError` if the field is not a list.
    """
    fields: dict[bytes, bytes] = {}
    for name, value in lines:
        if name not in fields:
            fields[name] = value
        elif name in _SINGLE:
            text = name.decode("latin-1")
            raise HttpError(
                _BAD_REQUEST, "invalid", f"header {text} is given twice: send one", field=text
            )
        else:
            fields[name] += b", " + value
    return fields


def headers_of(scope: Scope) -> Mapping[bytes, bytes]:
    """Return the header fields that `front` has read."""
    headers: Mapping[bytes, bytes] = scope["state"][HEADERS_KEY]
    return headers


# MERGED Chooses the format of a response by the `Accept` header (RFC 9110, 12.5.1).


def prefers_html(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a client prefers HTML to JSON, as browsers do; `*/*` prefers neither."""
    accept = headers.get(b"accept", b"*/*").decode("latin-1").lower()
    return _quality(accept, "text/html") > _quality(accept, "application/json")


def _quality(accept: str, media_type: str) -> float:
    """Return the weight of the most specific range that contains a media type, 0 for none."""
    ranges = ("*/*", f"{media_type.partition('/')[0]}/*", media_type)
    found = (-1, 0.0)
    for element in accept.split(","):
        name, *parameters = (part.strip() for part in element.split(";"))
        if name in ranges:
            found = max(found, (ranges.index(name), _weight(parameters)))
    return found[1]


def _weight(parameters: list[str]) -> float:
    text = next((each[2:] for each in parameters if each.startswith("q=")), "1")
    try:
        return float(text)
    except ValueError:
        return 0.0
