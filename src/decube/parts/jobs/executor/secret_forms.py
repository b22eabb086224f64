"""Lists the encodings in which a job may print a secret, so that logs can mask all of them.

These are the raw value, its single lines, and its base64, URL and JSON encodings. Base64 depends on
the length of the preceding data, such as the user name in `Authorization: Basic`. So there are
three variants, each without the characters that depend on the surrounding bytes.
"""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, quote_plus

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_DERIVED_LENGTH_MIN: Final = 6
"""Shorter encodings would also mask unrelated output."""
_BASE64_BITS: Final = 6


def secret_encodings(secrets: Iterable[str]) -> list[bytes]:
    """Return every byte string to mask in a log for these secrets."""
    encodings: dict[bytes, None] = {}
    for secret in filter(None, secrets):
        value = secret.encode(errors="surrogateescape")
        encodings[value] = None
        encodings |= dict.fromkeys(
            encoding
            for encoding in _encodings_of_secret(secret, value)
            if len(encoding) >= _DERIVED_LENGTH_MIN
        )
    return list(encodings)


def _encodings_of_secret(secret: str, value: bytes) -> Iterator[bytes]:
    yield value.strip()
    if b"\n" in value:
        yield from (line.strip() for line in value.splitlines())
    for text in (quote(value, safe=""), quote(value), quote_plus(value)):
        yield text.encode()
        yield _with_lower_case_escapes(text).encode()
    for is_ascii in (True, False):
        text = json.dumps(secret, ensure_ascii=is_ascii)[1:-1]
        yield text.encode(errors="surrogateescape")
    for prefix_length in range(3):
        encoded = base64.b64encode(bytes(prefix_length) + value)
        first = -(-prefix_length * 8 // _BASE64_BITS)
        last = (prefix_length + len(value)) * 8 // _BASE64_BITS
        yield encoded[first:last]
        yield encoded[first:last].translate(bytes.maketrans(b"+/", b"-_"))


def _with_lower_case_escapes(text: str) -> str:
    first, *rest = text.split("%")
    return first + "".join(f"%{part[:2].lower()}{part[2:]}" for part in rest)
