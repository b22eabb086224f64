"""Conversions between bytes and text: text files, stdout and stderr, and printable keys."""

from __future__ import annotations

import codecs
import io
import json
import re
import sys
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

_NAME: Final = "decube-output"
_ESCAPE: Final = re.compile(rb"\\(?:x(?P<byte>[0-9a-fA-F]{2}))?")


def read_text(path: Path) -> str:
    """Return the text of a file without a byte-order mark.

    Raises `OSError`, and `ValueError` with the line that is not text.
    """
    return decode(path.read_bytes())


def decode(data: bytes) -> str:
    """Return the text of a file's bytes. Raises `ValueError` with the line that is not text."""
    # The zero bytes of the first characters show the encoding, as in JSON.
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not valid UTF-8: save the file as UTF-8") from error


def accept_all_characters() -> None:
    """Let stdout and stderr of this process accept all text."""
    codecs.register_error(_NAME, _replaced)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_NAME)


def _replaced(error: UnicodeError) -> tuple[str | bytes, int]:
    """Return the original bytes of a path that is not text, and escapes for other characters."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    try:
        return codecs.lookup_error("surrogateescape")(error)
    except UnicodeEncodeError:
        return codecs.lookup_error("backslashreplace")(error)


def escaped(content: bytes) -> str:
    r"""Return bytes as one printable line: other bytes and backslashes become `\xNN`."""
    return "".join(map(_escaped_char, content.decode(errors="surrogateescape")))


def unescaped(text: bytes) -> bytes:
    """Convert the text of `escaped` back. Raises `Invalid` for a backslash without an escape."""
    return _ESCAPE.sub(_unescaped_byte, text)


def _escaped_char(char: str) -> str:
    if char.isprintable() and char != "\\":
        return char
    return "".join(f"\\x{byte:02x}" for byte in char.encode(errors="surrogateescape"))


def _unescaped_byte(found: re.Match[bytes]) -> bytes:
    if found["byte"]:
        return bytes.fromhex(found["byte"].decode())
    raise Invalid(
        f"the backslash at byte {found.start()} needs x and two hexadecimal digits after it; "
        r"write \x5c for a backslash",
        field="key",
    )
