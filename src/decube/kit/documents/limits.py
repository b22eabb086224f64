"""The limits of JSON, YAML and protobuf documents, which `docs/reference/limits.md` states."""

from __future__ import annotations

from typing import Final

DEPTH_MAX: Final = 128
"""Levels of nesting. Code that walks a document recurses, with up to 5 of Python's 1,000 frames."""
VALUES_MAX: Final = 250_000
"""Values in a request. Decoding, encoding and freeing them cannot be interrupted."""
DIGITS_MAX: Final = 300
"""Digits of a number. Converting one takes quadratic time, and a float ends at 308."""
EXTREME_NUMBERS_MAX: Final = 2000
"""Numbers with 20 digits or an exponent of 3 digits, which are 100 times slower to decode."""
EXPANSION_BYTES_MAX: Final = 3 * 1024 * 1024
"""The bytes that YAML aliases, JSON patch copies or schema defaults may add to a document."""
REPEATED_MAX: Final = 100
"""The number of repeated keys that are reported, as in Kubernetes."""


class TooDeep(ValueError):
    """A document has more than `DEPTH_MAX` levels."""

    def __init__(self) -> None:
        super().__init__(f"it is nested too deeply: at most {DEPTH_MAX} levels are allowed")


class TooLarge(ValueError):
    """A document has too many values, or expands to too many bytes."""


def too_many_values_error() -> TooLarge:
    """Return the error for a request with more than `VALUES_MAX` values."""
    return TooLarge(f"it has more than {VALUES_MAX} values: split it into several objects")


def shorten_for_message(text: str, length_max: int = 1024) -> str:
    """Shorten a very long field path or value for an error message, by eliding its middle."""
    if len(text) <= length_max:
        return text
    return f"{text[: length_max // 2]}...{text[-length_max // 4 :]}"
