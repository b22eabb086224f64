r"""Masks secrets in a byte stream, wherever the boundaries of its chunks fall.

    mask = SecretMasker([b"hunter2"])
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


class SecretMasker:
    """Replaces secrets with `***` in one byte stream."""

    def __init__(self, secrets: Iterable[bytes]) -> None:
        self._secrets = tuple({secret for secret in secrets if secret})
        self._held = b""
        # The end of the last mask, counted from the start of `_held`. From 0 on, a secret that
        # starts there or before continues this mask.
        self._masked_to = _NOT_MASKED

    def feed(self, data: bytes) -> bytes:
        """Add a chunk of output, and return the bytes safe to log, with secrets replaced."""
        if not self._secrets:
            return data
        buffer = self._held + data
        return self._mask_secrets_until(
            buffer, min(self._partial_match_start(buffer, secret) for secret in self._secrets)
        )

    def finish(self) -> bytes:
        """Return the output that was held back as a possible secret, at the stream's end."""
        return self._mask_secrets_until(self._held, len(self._held))

    def _mask_secrets_until(self, buffer: bytes, end: int) -> bytes:
        """Return the buffer up to `end` with secrets replaced by `***`, and keep the rest."""
        output: list[bytes] = []
        masked_to, done = self._masked_to, max(0, self._masked_to)
        spans = sorted(span for secret in self._secrets for span in _secret_ranges(buffer, secret))
        for first, last in spans:
            if first >= end:
                break
            if first > masked_to:
                output += (buffer[done:first], MASK)
            masked_to = done = max(masked_to, last)
        if done < end:
            output.append(buffer[done:end])
            masked_to = _NOT_MASKED
        self._masked_to = masked_to - end if masked_to != _NOT_MASKED else _NOT_MASKED
        self._held = buffer[end:]
        return b"".join(output)

    @staticmethod
    def _partial_match_start(buffer: bytes, secret: bytes) -> int:
        """Return where a partial secret may begin at the buffer's end, else the buffer's size."""
        start = buffer.find(secret[:1], max(0, len(buffer) - len(secret) + 1))
        while start >= 0:
            if secret.startswith(buffer[start:]):
                return start
            start = buffer.find(secret[:1], start + 1)
        return len(buffer)


def _secret_ranges(buffer: bytes, secret: bytes) -> Iterator[tuple[int, int]]:
    """Yield byte ranges that together cover every occurrence of a secret."""
    size = len(secret)
    start = buffer.find(secret)
    while start >= 0:
        yield start, start + size
        # The last occurrence that overlaps this one covers all occurrences in between.
        overlapping = buffer.rfind(secret, start + 1, start + 2 * size - 1)
        start = overlapping if overlapping >= 0 else buffer.find(secret, start + size)
