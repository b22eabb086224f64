"""base64 as Go's `encoding/base64` reads it: strictly, except that line breaks are ignored."""

from __future__ import annotations

import binascii
import re
from typing import Final

_LETTERS: Final = re.compile(r"[A-Za-z0-9+/\r\n]*")


def decode_base64(text: str) -> bytes:
    """Decode a base64 string. Raises `ValueError` with Go's message."""
    joined = text.replace("\n", "").replace("\r", "")
    try:
        # Python's strict mode allows padding after a complete group.
        if len(joined) % 4 == 0 and not joined.endswith("==="):
            return binascii.a2b_base64(joined, strict_mode=True)
    except ValueError:
        pass
    letters = _LETTERS.match(text)
    position = letters.end() if letters else 0
    if position == len(text):
        position -= len(joined) % 4
    raise ValueError(f"illegal base64 data at input byte {position}")
