r"""Decodes untrusted JSON as Go does, in linear time and within the limits of documents.

The limits are checked before any value is built, on the *skeleton* of a text: its punctuation
outside of strings. A few passes of `bytes` methods make it, at about a nanosecond per byte.

    text      {"a": [1, "x,\"y"], "b": {}}
    skeleton  {:[,],:{}}
"""

from __future__ import annotations

import json
import re
from array import array
from collections import Counter
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import (
    DEPTH_MAX,
    DIGITS_MAX,
    VALUES_MAX,
    TooDeep,
    abridged,
    too_many_values,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

REPEATED_MAX: Final = 100
"""The number of repeated keys that are reported, as in Kubernetes."""
_NOT_PUNCTUATION: Final = bytes(set(range(256)) - set(b'"[]{},:'))
_NOT_NUMBERS: Final = bytes(set(range(256)) - set(b'",:0123456789'))
_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_AS_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_LONG_NUMBER: Final = b"0" * (DIGITS_MAX + 1)
_LONE_SURROGATE: Final = re.compile(
    rb"\\u[dD](?:[89abAB]..(?!\\u[dD][c-fC-F])|(?<!\\u[dD][89abAB]..\\u[dD])[c-fC-F]..)"
)
_REPLACEMENT: Final = "\ufffd".encode()
_SLICE_BYTES: Final = 1 << 18


def decode_json(content: bytes) -> tuple[Any, list[str]]:
    """Return the value of a text, and the paths of its repeated keys, of which the last counts.

    Raises `ValueError`, which is `TooDeep` or `TooLarge` for a text beyond the limits.
    """
    check_limits(content)
    try:
        value = msgspec.json.decode(content)
    except (msgspec.DecodeError, UnicodeDecodeError):
        content = _repaired(content)
        check_limits(content)
        value = _decode_or_explain(content)
    # Most clients send what the encoder would write. Otherwise, each key has one colon.
    encoded = msgspec.json.encode(value)
    if encoded == content.strip() or count_keys(encoded) == count_keys(content):
        return value, []
    return value, _repeated_keys(content)


def check_limits(content: bytes) -> None:
    """Check the size, depth and numbers of a text. Raises `TooLarge`, `TooDeep` or `ValueError`."""
    if len(content) <= DEPTH_MAX:
        return
    if len(content) > VALUES_MAX or content.count(b"{") + content.count(b"[") > DEPTH_MAX:
        skeleton = _outside_strings(content, _NOT_PUNCTUATION)
        steps = array("b", skeleton.translate(_AS_STEPS, b",:")[: 2 * VALUES_MAX])
        if max(accumulate(steps), default=0) > DEPTH_MAX:
            raise TooDeep
        # Each value follows a comma, or is the first in its parent.
        parents = len(steps) // 2 - skeleton.count(b"{}")
        if skeleton.count(b",") + parents > VALUES_MAX:
            raise too_many_values()
    zeros = content.translate(_AS_ZEROS)
    if _LONG_NUMBER in zeros and _LONG_NUMBER in _outside_strings(zeros, _NOT_NUMBERS):
        raise ValueError(f"a number has more than {DIGITS_MAX} digits")


def count_keys(content: bytes) -> int:
    """Return the number of keys in all objects of a text."""
    return _outside_strings(content, _NOT_PUNCTUATION).count(b":")


def _outside_strings(content: bytes, deleted: bytes) -> bytes:
    """Return what is not in a string, without some bytes."""
    if b"\\" in content:
        content = content.replace(b"\\\\", b"__").replace(b'\\"', b"__")
    # Removing two quotes leaves everything else on its side.
    rest = content.translate(None, deleted).replace(b'""', b"")
    found, is_inside = [], 0
    for start in range(0, len(rest), _SLICE_BYTES):
        pieces = rest[start : start + _SLICE_BYTES].split(b'"')
        found.append(b"".join(pieces[is_inside::2]))
        is_inside = (is_inside + len(pieces) - 1) % 2
    return b"".join(found)


def _repaired(content: bytes) -> bytes:
    """Return a text as UTF-8, with U+FFFD for invalid bytes and for halves of surrogate pairs."""
    text = content.decode(json.detect_encoding(content), "replace")
    # UTF-8 has no byte 0xFF, so it can stand for an escaped backslash.
    hidden = text.encode().replace(b"\\\\", b"\xff\xff")
    return _LONE_SURROGATE.sub(lambda _: _REPLACEMENT, hidden).replace(b"\xff", b"\\")


def _decode_or_explain(content: bytes) -> Any:  # noqa: ANN401 - any JSON
    try:
        return msgspec.json.decode(content)
    except msgspec.DecodeError as error:
        json.loads(content, object_pairs_hook=lambda _: None)  # its errors have line and column
        raise ValueError(str(error)) from error


def _repeated_keys(content: bytes) -> list[str]:
    repeated: list[tuple[dict[str, Any], list[str]]] = []

    def to_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        found = dict(pairs)
        if len(found) < len(pairs):
            counts = Counter(name for name, _ in pairs)
            repeated.append((found, [name for name, count in counts.items() if count > 1]))
        return found

    value = json.loads(content, object_pairs_hook=to_object)
    names_at = {id(found): names for found, names in repeated}
    return list(islice(_paths(value, names_at, ""), REPEATED_MAX))


def _paths(value: Any, names_at: dict[int, list[str]], path: str) -> Iterator[str]:  # noqa: ANN401
    """Yield the paths of repeated keys, whose names are known by the id of their object."""
    path = abridged(path)
    if isinstance(value, dict):
        for name in sorted(names_at.get(id(value), ())[:REPEATED_MAX]):
            yield abridged(f"{path}{name}")
        for name, item in value.items():
            if isinstance(item, dict | list):
                yield from _paths(item, names_at, f"{path}{name}.")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            if isinstance(item, dict | list):
                yield from _paths(item, names_at, f"{path.removesuffix('.')}[{index}].")
