"""Masks secrets in the texts of a report: the values that this machine has, and known patterns."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import TYPE_CHECKING, Final

from decube.access.audit.redaction import MASK, is_secret_name, redact_text
from decube.kit.secret_encodings import secret_encodings

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_LENGTH_MIN: Final = 4
"""Masking a shorter value would destroy the text, and reveal the value."""
_PRIVATE_KEY: Final = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", re.DOTALL
)
_JOIN_TOKEN: Final = re.compile(r"\b[0-9a-f]{10}\.[\w-]{32}(?:\.\w+)?")
_NAME: Final = r"(?:passw(?:or)?d|passphrase|secret|token|(?:api|access|private)[_-]?key)"
_ASSIGNMENT: Final = re.compile(
    rf"""({_NAME}(?:=|\\?": ?))(\\?")?(?(2)(?:[^"\\]|\\[^"])+|[^\s"\\,]+)""", re.IGNORECASE
)


def secret_values(environment: Mapping[str, str]) -> list[str]:
    """Return the values of the variables whose names say that they are secrets."""
    return [
        value
        for name, value in environment.items()
        if value and not name.endswith("_FILE") and (is_secret_name(name) or name.endswith("_KEY"))
    ]


class Redactor:
    """Masks known values, also in JSON, URLs and base64, and whatever looks like a secret."""

    def __init__(self, secrets: Iterable[str]) -> None:
        maskable = [secret for secret in secrets if len(secret) >= _LENGTH_MIN]
        encodings = secret_encodings(maskable, _LENGTH_MIN)
        # Those omit the last characters of base64, which depend on what follows.
        encodings += (b64encode(secret.encode(errors="surrogateescape")) for secret in maskable)
        texts = (encoding.decode(errors="surrogateescape") for encoding in encodings)
        self._encodings = sorted(texts, key=len, reverse=True)

    def redact(self, text: str) -> str:
        """Return a text without secrets."""
        # First, because the lines that mark every key are among the values of a known key file.
        text = _PRIVATE_KEY.sub(MASK, text)
        for encoding in self._encodings:
            text = text.replace(encoding, MASK)
        text = _JOIN_TOKEN.sub(MASK, text)
        text = _ASSIGNMENT.sub(lambda match: f"{match[1]}{match[2] or ''}{MASK}", text)
        return redact_text(text)

    def redact_value(self, value: object) -> object:
        """Return decoded JSON without secrets in its strings."""
        if isinstance(value, str):
            return self.redact(value)
        if isinstance(value, list | tuple):
            return [self.redact_value(child) for child in value]
        if isinstance(value, dict):
            return {name: self.redact_value(child) for name, child in value.items()}
        return value
