"""Finds the credentials inside a secret, which a program may print without the rest. No I/O.

A kubeconfig has a token, a URL has a password, and a cloud's key file has a private key. They also
have words such as `certificate-authority-data` and `db-01.example.com`, which a log needs. So a
word counts only if it is long and looks random, or if its place says that it is a credential.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote_to_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator

_LENGTH_MIN: Final = 16
_NAMED_LENGTH_MIN: Final = 8
_ESCAPED_SPACE: Final = re.compile(rb"\\[nrt]")
_WORD: Final = re.compile(rb"[\w+/.~-]{%d,}" % _LENGTH_MIN)
_UNBROKEN: Final = re.compile(rb"[A-Za-z0-9]{%d,}" % _LENGTH_MIN)
_NAME: Final = re.compile(rb"(?:[A-Z]{0,5}+[a-z]{2,20}+(?![a-z]))++[A-Z]{0,5}\d{0,4}|[A-Z]{,20}")
"""A long word of a language, or several in camel case."""
_UUID: Final = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_CHANGE_OF_CLASS: Final = re.compile(rb"[a-z](?=[A-Z0-9])|[A-Z](?=[0-9])|[0-9](?=[A-Za-z])")
_CHARACTERS_PER_CHANGE_MAX: Final = 7
"""Random base64 and hexadecimal text have about two, and names about ten."""
_NAMED: Final = re.compile(
    rb"(?:token|passw(?:or)?d|passphrase|pwd|secret|(?:api|access|account|secret)[_-]?key)"
    rb"""["']?[ \t]{0,16}[:=][ \t]{0,16}(?:"([^"\n]*)"|'([^'\n]*)'|([^\s,;]+))""",
    re.IGNORECASE,
)
_ASSIGNMENT: Final = re.compile(rb"""(?:export )?"?[\w.-]+"?(?: ?= ?|: )["']?([^\s"']++)["',]*""")
_URL_PASSWORD: Final = re.compile(rb"://[^\s:/@]*:([^\s/@]+)@")


def secret_words(secret: bytes) -> Iterator[bytes]:
    """Yield the parts of a secret that must be masked on their own."""
    for word in _WORD.findall(_ESCAPED_SPACE.sub(b" ", secret)):
        # Base64 has no dot. In a URL or a path, only some segments are confidential.
        parts = word.split(b"/") if b"." in word else (word,)
        yield from (part for part in parts if len(part) >= _LENGTH_MIN and _looks_random(part))
    named = [b"".join(groups) for groups in _NAMED.findall(secret)]
    for password in _URL_PASSWORD.findall(secret):
        named += (password, unquote_to_bytes(password))
    yield from (value for value in named if len(value) >= _NAMED_LENGTH_MIN)


def assigned_value(line: bytes) -> bytes:
    """Return the value of a line such as `NAME=value` or `"name": "value",`, or else nothing."""
    assignment = _ASSIGNMENT.fullmatch(line)
    return assignment[1] if assignment else b""


def _looks_random(word: bytes) -> bool:
    return (
        any(not _NAME.fullmatch(letters) for letters in _UNBROKEN.findall(word))
        or len(_CHANGE_OF_CLASS.findall(word)) * _CHARACTERS_PER_CHANGE_MAX >= len(word)
        or _UUID.search(word) is not None
    )
