r"""Masks secrets in a byte stream, wherever the boundaries of its chunks fall.

    mask = SecretMasker([b"hunter2"])
    mask.feed(b"password: hun")   # b"password: ": the rest can be the start of the secret
    mask.feed(b"ter2\n")          # b"***\n"

Secrets that overlap or touch each other become one `***`. Only bytes that can be the start of a
secret are held back.

Programs such as `base64` and `xxd -p` wrap their lines. So a secret also matches across a *soft
break*: a line break and its indentation, after a long run of the characters of these encodings.

A run with a token can get OIDC tokens later. Those are recognized by the start of their header.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MASK: Final = b"***"
OIDC_TOKEN_START: Final = b"eyJ0eXAiOiJKV1QiLCJhbGciOiJFUzI1NiIsImtpZCI6ImRlY3ViZS1ydW5z"
"""`{"typ":"JWT","alg":"ES256","kid":"decube-runs` in base64."""
_RUN_TOKEN_START: Final = b"decube_run_"
"""`RUN_TOKEN_PREFIX`, whose module is too slow to import for a supervisor."""
_OIDC_TOKEN_REST_MAX: Final = 64 << 10
_OIDC_TOKEN: Final = re.compile(OIDC_TOKEN_START + rb"[\w.-]{0,%d}" % _OIDC_TOKEN_REST_MAX)
_NOT_MASKED: Final = -1
_WRAPPED_BYTES_MIN: Final = 6
"""Shorter secrets would match across unrelated lines."""
_RUN_BYTES: Final = 16
_SOFT_BREAK: Final = re.compile(
    rb"[\r\n](?<=[\w+/-]{%d}.)(?:(?<=\r)\n)?[ \t]{0,64}" % _RUN_BYTES, re.DOTALL
)
Span = tuple[int, int]


class SecretMasker:
    """Replaces secrets with `***` in one byte stream."""

    def __init__(self, secrets: Iterable[bytes]) -> None:
        known = {secret for secret in secrets if secret}
        if any(secret.startswith(_RUN_TOKEN_START) for secret in known):
            known.add(OIDC_TOKEN_START)
        self._secrets = tuple(known)
        self._wrappable = [secret for secret in self._secrets if len(secret) >= _WRAPPED_BYTES_MIN]
        self._held = b""
        self._before_held = b""
        # The end of the last mask, counted from the start of `_held`. From 0 on, a secret that
        # starts there or before continues this mask.
        self._masked_to = _NOT_MASKED

    def feed(self, data: bytes) -> bytes:
        """Add a chunk of output, and return the bytes safe to log, with secrets replaced."""
        if not self._secrets:
            return data
        return self._mask_secrets(self._held + data, is_end=False)

    def finish(self) -> bytes:
        """Return the output that was held back as a possible secret, at the stream's end."""
        return self._mask_secrets(self._held, is_end=True)

    def _mask_secrets(self, buffer: bytes, *, is_end: bool) -> bytes:
        spans = [span for secret in self._secrets for span in _secret_ranges(buffer, secret)]
        end = _partial_match_start(buffer, self._secrets)
        if self._wrappable and (unwrapped := _UnwrappedText(self._before_held, buffer)).has_breaks:
            spans += [
                (unwrapped.offset(first), unwrapped.offset(last - 1) + 1)
                for secret in self._wrappable
                for first, last in _secret_ranges(unwrapped.text, secret)
            ]
            end = min(end, unwrapped.offset(_partial_match_start(unwrapped.text, self._wrappable)))
        for token in _OIDC_TOKEN.finditer(buffer) if OIDC_TOKEN_START in self._secrets else ():
            spans.append(token.span())
            if token.end() == len(buffer):
                end = min(end, token.start())
        return self._mask_spans_until(buffer, sorted(spans), len(buffer) if is_end else end)

    def _mask_spans_until(self, buffer: bytes, spans: list[Span], end: int) -> bytes:
        """Return the buffer up to `end` with the spans replaced by `***`, and keep the rest."""
        output: list[bytes] = []
        masked_to, done = self._masked_to, max(0, self._masked_to)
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
        self._before_held = (self._before_held + buffer[:end])[-_RUN_BYTES:]
        self._held = buffer[end:]
        return b"".join(output)


class _UnwrappedText:
    """A buffer without its soft breaks. `before` are the bytes that precede the buffer."""

    def __init__(self, before: bytes, buffer: bytes) -> None:
        whole, done, size = before + buffer, len(before), 0
        lines = []
        # Where each line starts in the text, and in the buffer.
        self._starts, self._offsets = [0], [0]
        for found in _SOFT_BREAK.finditer(whole, done):
            lines.append(whole[done : found.start()])
            size += found.start() - done
            done = found.end()
            self._starts.append(size)
            self._offsets.append(done - len(before))
        self.has_breaks = bool(lines)
        self.text = b"".join([*lines, whole[done:]])

    def offset(self, position: int) -> int:
        """Return the offset in the buffer of a position in the text."""
        line = bisect_right(self._starts, position) - 1
        return self._offsets[line] + position - self._starts[line]


def _partial_match_start(buffer: bytes, secrets: Iterable[bytes]) -> int:
    """Return where a partial secret may begin at the buffer's end, else the buffer's size."""
    earliest = len(buffer)
    for secret in secrets:
        start = buffer.find(secret[:1], max(0, len(buffer) - len(secret) + 1), earliest)
        while start >= 0 and not secret.startswith(buffer[start:]):
            start = buffer.find(secret[:1], start + 1, earliest)
        if start >= 0:
            earliest = start
    return earliest


def _secret_ranges(buffer: bytes, secret: bytes) -> Iterator[Span]:
    """Yield byte ranges that together cover every occurrence of a secret."""
    size = len(secret)
    start = buffer.find(secret)
    while start >= 0:
        yield start, start + size
        # The last occurrence that overlaps this one covers all occurrences in between.
        overlapping = buffer.rfind(secret, start + 1, start + 2 * size - 1)
        start = overlapping if overlapping >= 0 else buffer.find(secret, start + size)
