"""Content negotiation: evaluates `Accept` and `Accept-Encoding` (RFC 9110, 12.5)."""

from __future__ import annotations

from typing import Final

GZIP_WINDOW_BITS: Final = 31
"""The `wbits` with which zlib reads and writes the gzip format."""


def accepts_gzip(accept_encoding: str) -> bool:
    """Return whether an `Accept-Encoding` header names gzip, and does not reject it with `q=0`."""
    return _quality(accept_encoding, "gzip") > 0


def media_type_quality(accept: str, media_type: str) -> float:
    """Return the `q` of the most specific media range that matches, or 0."""
    return _quality(accept, "*/*", f"{media_type.partition('/')[0]}/*", media_type)


def _quality(header: str, *names: str) -> float:
    """Return the `q` of the last of `names` that a header lists, or 0."""
    best = (-1, 0.0)
    for element in header.lower().split(","):
        name, *parameters = (part.strip() for part in element.split(";"))
        if name in names:
            best = max(best, (names.index(name), _parse_q_value(parameters)))
    return best[1]


def _parse_q_value(parameters: list[str]) -> float:
    quality = next((parameter[2:] for parameter in parameters if parameter.startswith("q=")), "1")
    try:
        return float(quality)
    except ValueError:
        return 0.0
