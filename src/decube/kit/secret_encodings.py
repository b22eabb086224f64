"""Lists the encodings in which a program may print a secret, so that logs can mask all of them.

These are the raw value, its single lines, the credentials in it, its base64, hexadecimal, URL and
JSON encodings, and the quoting of shells. Base64 depends on the length of the preceding data, such
as the user name in `Authorization: Basic`. So there are three variants, each without the characters
that depend on the surrounding bytes. Wrapped lines are left to the masker.
"""

from __future__ import annotations

import base64
import json
import re
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, quote_plus

from decube.kit.secret_words import assigned_value, secret_words

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_DERIVED_LENGTH_MIN: Final = 6
"""Shorter encodings would also mask unrelated output."""
_BASE64_BITS: Final = 6
_URL_SAFE: Final = bytes.maketrans(b"+/", b"-_")
_QUOTES: Final = re.compile(rb"'+")
_SPECIAL: Final = re.compile(rb"[ !\"$&'()*;<>?\[\\\]^`{|}]|^[#~]")
"""The characters for which bash quotes a word."""
_SPECIAL_OR_COMMA: Final = re.compile(_SPECIAL.pattern + rb"|,")
_SPECIAL_IN_DOUBLE_QUOTES: Final = re.compile(rb"[\"$\\`]")
_CONTROL: Final = re.compile(rb"[\0-\x1f\x7f\\']")
_CONTROL_OR_NOT_ASCII: Final = re.compile(rb"[\0-\x1f\x7f-\xff\\']")
_ESCAPE_LETTERS: Final = dict(zip(b"\a\b\x1b\f\n\r\t\v\\'", b"abEfnrtv\\'", strict=True))


def secret_encodings(secrets: Iterable[str], length_min: int = _DERIVED_LENGTH_MIN) -> list[bytes]:
    """Return every byte string to mask in a log for these secrets.

    Encodings other than the value itself are left out if they are shorter than `length_min`.
    """
    encodings: dict[bytes, None] = {}
    for secret in filter(None, secrets):
        value = secret.encode(errors="surrogateescape")
        # `$(cat file)` and `echo $VALUE` drop the last newline of a secret, however short it is.
        encodings |= dict.fromkeys(filter(None, (value, value.rstrip(b"\r\n"))))
        words = dict.fromkeys(secret_words(value))
        # Each search slows the log down, so a credential takes the place of its `NAME=` line.
        lines = [
            line
            for line in map(bytes.strip, value.splitlines())
            if assigned_value(line) not in words
        ]
        for variant in dict.fromkeys((value, value.strip())):
            encodings |= dict.fromkeys(
                encoding
                for encoding in (*lines, *_data_encodings(variant), *_shell_quotings(variant))
                if len(encoding) >= length_min
            )
        encodings |= words
    return list(encodings)


def _data_encodings(value: bytes) -> Iterator[bytes]:
    yield value
    for text in (quote(value, safe=""), quote(value), quote_plus(value)):
        yield text.encode()
        yield _with_lower_case_escapes(text).encode()
    for is_ascii in (True, False):
        text = json.dumps(value.decode(errors="surrogateescape"), ensure_ascii=is_ascii)[1:-1]
        yield text.encode(errors="surrogateescape")
    if len(value) >= _DERIVED_LENGTH_MIN:
        yield value.hex().encode()
    for prefix_length in range(3):
        encoded = base64.b64encode(bytes(prefix_length) + value)
        first = -(-prefix_length * 8 // _BASE64_BITS)
        last = (prefix_length + len(value)) * 8 // _BASE64_BITS
        yield encoded[first:last]
        yield encoded[first:last].translate(_URL_SAFE)


def _shell_quotings(value: bytes) -> Iterator[bytes]:
    """Yield a value as shells print it, without the outer quotes: it can be part of a word."""
    # `set -x`, `set` and `export -p`: in bash and zsh, in dash and BusyBox; Python's `shlex`.
    yield value.replace(b"'", rb"'\''").strip(b"'")
    yield _QUOTES.sub(rb"""'"\g<0>"'""", value).strip(b"'")
    yield value.replace(b"'", b"""'"'"'""").strip(b"'")
    # `$'...'`, which bash uses for control characters, and in the C locale for all but ASCII.
    yield _CONTROL.sub(_escape, value)
    yield _CONTROL_OR_NOT_ASCII.sub(_escape, value)
    # `printf %q`, and `declare -p`.
    yield _SPECIAL_OR_COMMA.sub(rb"\\\g<0>", value)
    yield _SPECIAL_IN_DOUBLE_QUOTES.sub(rb"\\\g<0>", value)
    # A variable without quotes is split into words, which `echo` and `set -x` print one by one.
    yield b" ".join(value.split())
    yield b" ".join(map(_quote_word, value.split())).strip(b"'")


def _quote_word(word: bytes) -> bytes:
    return b"'%b'" % word.replace(b"'", rb"'\''") if _SPECIAL.search(word) else word


def _escape(found: re.Match[bytes]) -> bytes:
    byte = found[0][0]
    return b"\\%c" % _ESCAPE_LETTERS[byte] if byte in _ESCAPE_LETTERS else b"\\%03o" % byte


def _with_lower_case_escapes(text: str) -> str:
    first, *rest = text.split("%")
    return first + "".join(f"%{part[:2].lower()}{part[2:]}" for part in rest)
