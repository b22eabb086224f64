"""Decompresses a body that a peer has sent, up to a limit."""

from __future__ import annotations

import zlib

from decube.kit.http.negotiation import GZIP_WINDOW_BITS


class ExpandsTooMuchError(ValueError):
    """The content is larger than its limit."""


def decompress(body: bytes, bytes_max: int, window_bits: int = GZIP_WINDOW_BITS) -> bytes:
    """Return the whole content. Raises `ValueError`, whose text continues "the body ..."."""
    stream = zlib.decompressobj(window_bits)
    try:
        content = stream.decompress(body, bytes_max + 1)
    except zlib.error as error:
        raise ValueError(f"cannot be decompressed: {error}") from error
    if len(content) > bytes_max:
        raise ExpandsTooMuchError(f"expands to more than {bytes_max} bytes")
    if not stream.eof:
        raise ValueError("ends before its compressed data")
    if stream.unused_data:
        raise ValueError("continues after its compressed data")
    return content
