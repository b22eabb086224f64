"""Generates all random ids and secrets, with a sequential fake for tests."""

from __future__ import annotations

import itertools
import os
import secrets
from typing import Protocol

REQUEST_ID_BYTES = 12
TOKEN_BYTES_MIN = 16


class Ids(Protocol):
    """Creates ids."""

    def uid(self) -> str:
        """Create the permanent id of an object, as a UUID."""
        ...

    def request_id(self) -> str:
        """Create the id of one request for logs: short and safe in URLs."""
        ...

    def token(self, size_bytes: int = 32) -> str:
        """Create a secret with `size_bytes` of entropy, at least 16 bytes, safe in URLs."""
        ...


class RandomIds:
    """Ids from the operating system's random numbers."""

    def uid(self) -> str:
        """Create a version 4 UUID."""
        digits = os.urandom(16).hex()
        variant = "89ab"[int(digits[16], 16) & 3]
        # `uuid.uuid4` takes several times as long.
        return (
            f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"
        )

    def request_id(self) -> str:
        """Create 24 hexadecimal digits."""
        return os.urandom(REQUEST_ID_BYTES).hex()

    def token(self, size_bytes: int = 32) -> str:
        """Create a secret in URL-safe base64."""
        return secrets.token_urlsafe(max(size_bytes, TOKEN_BYTES_MIN))


class SequentialIds:
    """Ids that count from 1, for tests. They meet the same contract."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)

    def uid(self) -> str:
        """Return the next number as a UUID."""
        return f"00000000-0000-4000-8000-{next(self._numbers):012x}"

    def request_id(self) -> str:
        """Return the next number as 24 hexadecimal digits."""
        return f"{next(self._numbers):0{2 * REQUEST_ID_BYTES}x}"

    def token(self, size_bytes: int = 32) -> str:
        """Return the next number as a token of the real length."""
        return f"{next(self._numbers):0{-(-max(size_bytes, TOKEN_BYTES_MIN) * 4 // 3)}d}"
