r"""Replaces secrets in a stream of bytes, however it is cut into pieces.

    mask = Mask([b"hunter2"])
    mask.feed(b"password: hun")   # b"password: ": the rest can be the start of the secret
    mask.feed(b"ter2\n")          # b"***\n"

Secrets that overlap or touch each other become one `***`. Only bytes that can be the start of a
secret are held back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MASK: Final = b"***"
_NOT_MASKED: Final = -1


class Mask:
    """Masks one stream."""

    def __init__(self, secrets: Iterable[bytes]) -> None:
        self._secrets = tuple({secret for secret in secrets if secret})
        self._held = b""
        # The end of the last mask, counted from the start of `_held`. From 0 on, a secret that
        # starts there or before continues this mask.
        self._masked_to = _NOT_MASKED

    def feed(self, data: bytes) -> bytes:
        """Return the masked bytes that are certain after these."""
        if not self._secrets:
            return data
        text = self._held + data
        return self._cut(text, min(self._open_start(text, secret) for secret in self._secrets))

    def finish(self) -> bytes:
        """Return the rest at the end of the stream."""
        return self._cut(self._held, len(self._held))

    def _cut(self, text: bytes, end: int) -> bytes:
        """Mask the text up to `end` and hold the rest."""
        pieces: list[bytes] = []
        masked_to, done = self._masked_to, max(0, self._masked_to)
        spans = sorted(span for secret in self._secrets for span in _spans(text, secret))
        for first, last in spans:
            if first >= end:
                break
            if first > masked_to:
                pieces += (text[done:first], MASK)
            masked_to = done = max(masked_to, last)
        if done < end:
            pieces.append(text[done:end])
            masked_to = _NOT_MASKED
        self._masked_to = masked_to - end if masked_to != _NOT_MASKED else _NOT_MASKED
        self._held = text[end:]
        return b"".join(pieces)

    @staticmethod
    def _open_start(text: bytes, secret: bytes) -> int:
        """Return where the text ends with an incomplete secret, else its length."""
        start = text.find(secret[:1], max(0, len(text) - len(secret) + 1))
        while start >= 0:
            if secret.startswith(text[start:]):
                return start
            start = text.find(secret[:1], start + 1)
        return len(text)


def _spans(text: bytes, secret: bytes) -> Iterator[tuple[int, int]]:
    """Return where the secret is; the spans of overlapping ones cover all of them."""
    size = len(secret)
    start = text.find(secret)
    while start >= 0:
        yield start, start + size
        # The last one that overlaps this one covers those between them.
        overlapping = text.rfind(secret, start + 1, start + 2 * size - 1)
        start = overlapping if overlapping >= 0 else text.find(secret, start + size)
