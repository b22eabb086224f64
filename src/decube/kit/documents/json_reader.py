r"""Decodes untrusted JSON as Go does, in linear time and within the limits of documents.

The limits are checked before any value is built, on the *skeleton* of a text: its punctuation
outside of strings. A few passes of `bytes` methods make it, at about a nanosecond per byte.

    text      {"a": [1, "x,\"y"], "b": {}}
    skeleton  {:[,],:{}}
"""

from __future__ import annotations

import re
from array import array
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.limits import (
    DEPTH_MAX,
    DIGITS_MAX,
    EXTREME_NUMBERS_MAX,
    REPEATED_MAX,
    VALUES_MAX,
    TooDeep,
    shorten_for_message,
    too_many_values_error,
)
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterator

_NOT_PUNCTUATION: Final = bytes(set(range(256)) - set(b'"[]{},:'))
_NOT_NUMBERS: Final = bytes(set(range(256)) - set(b'",:0e-'))
_AS_ZEROS: Final = bytes.maketrans(b"123456789.E+", b"0000000000e-")
_AS_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_LONG_NUMBER: Final = b"0" * (DIGITS_MAX + 1)
_EXTREME: Final = (b"e000", b"e-000", b"0" * 21)
_TOKEN: Final = re.compile(rb'("[^"\\]*+(?:\\.[^"\\]*+)*+")(\s*+:)?|[\[\]{},]')
_LONE_SURROGATE: Final = re.compile(
    rb"\\u[dD](?:[89abAB]..(?!\\u[dD][c-fC-F])|(?<!\\u[dD][89abAB]..\\u[dD])[c-fC-F]..)"
)
_REPLACEMENT: Final = "\ufffd".encode()
_SLICE_BYTES: Final = 1 << 18
_DECODER: Final = msgspec.json.Decoder()


def decode_json(
    content: bytes, decoder: msgspec.json.Decoder[Any] = _DECODER
) -> tuple[Any, list[str]]:
    """Decode JSON, and also return the paths of duplicate keys (the last value wins).

    Raises `ValueError`, which is `TooDeep` or `TooLarge` for a document beyond the limits.
    """
    check_limits(content)
    try:
        value = decoder.decode(content)
    except msgspec.DecodeError as error:
        if (repaired := _replace_invalid_utf8(content)) == content:
            raise ValueError(str(error)) from error
        content = repaired
        check_limits(content)
        value = decoder.decode(content)
    # Most clients send what the encoder would write. Otherwise, each key has one colon.
    encoded = msgspec.json.encode(value)
    if encoded == content.strip() or _count_keys(encoded) == _count_keys(content):
        return value, []
    return value, list(islice(_duplicate_keys(content), REPEATED_MAX))


def check_limits(content: bytes) -> None:
    """Check the size, depth and numbers of a text. Raises `TooLarge`, `TooDeep` or `ValueError`."""
    if len(content) <= DEPTH_MAX:
        return
    if len(content) > VALUES_MAX or content.count(b"{") + content.count(b"[") > DEPTH_MAX:
        skeleton = _bytes_outside_strings(content, _NOT_PUNCTUATION)
        steps = array("b", skeleton.translate(_AS_STEPS, b",:")[: 2 * VALUES_MAX])
        if max(accumulate(steps), default=0) > DEPTH_MAX:
            raise TooDeep
        if _count_values_in_structure(skeleton) > VALUES_MAX:
            raise too_many_values_error()
    zeros = content.translate(_AS_ZEROS)
    if _oversized_number_error(zeros) and (
        error := _oversized_number_error(_bytes_outside_strings(zeros, _NOT_NUMBERS))
    ):
        raise ValueError(error)


def _oversized_number_error(zeros: bytes) -> str:
    """Return an error if numbers are too slow to convert. In `zeros`, all digits are 0."""
    if _LONG_NUMBER in zeros:
        return f"a number has more than {DIGITS_MAX} digits"
    if (
        len(zeros) > 4 * EXTREME_NUMBERS_MAX
        and sum(map(zeros.count, _EXTREME)) > EXTREME_NUMBERS_MAX
    ):
        return f"more than {EXTREME_NUMBERS_MAX} numbers have a very long mantissa or exponent"
    return ""


def count_values(content: bytes) -> int:
    """Return the number of values in a JSON text; an empty list can count twice."""
    return _count_values_in_structure(_bytes_outside_strings(content, _NOT_PUNCTUATION))


def _count_values_in_structure(skeleton: bytes) -> int:
    # Each value follows a comma, or is the first in its parent.
    parents = skeleton.count(b"[") + skeleton.count(b"{") - skeleton.count(b"{}")
    return skeleton.count(b",") + parents


def _count_keys(content: bytes) -> int:
    """Return the number of keys in all objects of a JSON text."""
    return _bytes_outside_strings(content, _NOT_PUNCTUATION).count(b":")


def _bytes_outside_strings(content: bytes, deleted: bytes) -> bytes:
    """Return the bytes outside of JSON strings, except those in `deleted`."""
    if b"\\" in content:
        content = content.replace(b"\\\\", b"__").replace(b'\\"', b"__")
    # Removing two quotes leaves everything else on its side.
    rest = content.translate(None, deleted).replace(b'""', b"")
    outside, is_inside = [], 0
    for start in range(0, len(rest), _SLICE_BYTES):
        pieces = rest[start : start + _SLICE_BYTES].split(b'"')
        outside.append(b"".join(pieces[is_inside::2]))
        is_inside = (is_inside + len(pieces) - 1) % 2
    return b"".join(outside)


def _replace_invalid_utf8(content: bytes) -> bytes:
    """Return a text as UTF-8, with U+FFFD for invalid bytes and for halves of surrogate pairs."""
    text = decode(content, errors="replace")
    # UTF-8 has no byte 0xFF, so it can stand for an escaped backslash.
    hidden = text.encode().replace(b"\\\\", b"\xff\xff")
    return _LONE_SURROGATE.sub(lambda _: _REPLACEMENT, hidden).replace(b"\xff", b"\\")


def _duplicate_keys(content: bytes) -> Iterator[str]:
    """Yield the path of each duplicate key in valid JSON."""
    path: list[str | int] = []
    counts: list[dict[str, int]] = []
    for token in _TOKEN.finditer(content):
        if token[2]:
            name = path[-1] = msgspec.json.decode(token[1])
            count = counts[-1][name] = counts[-1].get(name, 0) + 1
            if count == 2:  # noqa: PLR2004 - once for each key
                steps = (f"[{step}]" if type(step) is int else f".{step}" for step in path)
                yield shorten_for_message(
                    "".join(map(shorten_for_message, steps)).removeprefix(".")
                )
        elif token[0] in (b"{", b"["):
            path.append(0)
            counts.append({})
        elif token[0] in (b"}", b"]"):
            del path[-1], counts[-1]
        elif token[0] == b"," and isinstance(path[-1], int):
            path[-1] += 1
