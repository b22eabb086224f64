"""Text: files, stdout and stderr, printable keys, plurals, and misspelled words."""

from __future__ import annotations

import codecs
import io
import json
import os
import re
import sys
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

TRUE_SPELLINGS: Final = ("true", "1", "yes", "on", "y", "t")
FALSE_SPELLINGS: Final = ("false", "0", "no", "off", "n", "f")
GO_TRUE_SPELLINGS: Final = ("1", "t", "T", "true", "True", "TRUE")
"""The strings that Go's `strconv.ParseBool` reads as true."""
BYTE_ORDER_MARK: Final = "\ufeff"
"""For text that did not come from `decode`, such as a stored secret or a variable."""
_NAME: Final = "decube-output"
_ESCAPE: Final = re.compile(rb"\\(?:x(?P<byte>[0-9a-fA-F]{2}))?")
_KIB = 1024


def expand_home(path: Path) -> Path:
    """Expand a leading `~` as a shell does: without such a user, it is part of the name."""
    return type(path)(os.path.expanduser(path))  # noqa: PTH111 - `Path.expanduser` raises


def read_text(path: Path) -> str:
    """Read a UTF-8, UTF-16 or UTF-32 file, without its BOM. Raises `OSError` and `ValueError`."""
    return decode(path.read_bytes())


def decode(data: bytes, *, charset: str = "utf-8", errors: str = "strict") -> str:
    """Return the text of a file or body, without its byte order mark.

    `charset` and `errors` are names of Python's codecs. Raises `ValueError` with the number of the
    invalid line.
    """
    encoding = encoding_of(data, charset)
    try:
        # The codec removes one mark. A file that was converted twice can have another.
        return data.decode(encoding, errors).removeprefix(BYTE_ORDER_MARK)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        name = encoding.upper().removesuffix("-SIG")
        raise ValueError(f"line {line} is not valid {name}: save the file as UTF-8") from error


def encoding_of(data: bytes, charset: str = "utf-8") -> str:
    """Return the codec that `decode` uses: `charset`, unless the first bytes show another."""
    encoding = json.detect_encoding(data)
    return charset if encoding == "utf-8" else encoding


def closest_match(word: str, candidates: Iterable[str], similarity_min: float = 0.6) -> str:
    """Return the candidate that a misspelled word most likely means, or "" if none is similar."""
    import difflib  # noqa: PLC0415 - only after a mistake

    return "".join(difflib.get_close_matches(word, candidates, n=1, cutoff=similarity_min))


def escape_unencodable_output() -> None:
    """Make stdout and stderr escape characters that the locale cannot encode, not raise."""
    codecs.register_error(_NAME, _handle_encode_error)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_NAME)
            if sys.platform == "win32":  # files and pipes would get a legacy code page
                stream.reconfigure(encoding="utf-8", errors=_NAME)


def _handle_encode_error(error: UnicodeError) -> tuple[str | bytes, int]:
    """Handle an encoding error: restore the raw bytes of paths, and escape other characters."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    try:
        return codecs.lookup_error("surrogateescape")(error)
    except UnicodeEncodeError:
        return codecs.lookup_error("backslashreplace")(error)


def escape_bytes(content: bytes) -> str:
    r"""Return bytes as one printable line: other bytes and backslashes become `\xNN`."""
    return "".join(map(_escape_char, content.decode(errors="surrogateescape")))


def unescape_bytes(text: bytes) -> bytes:
    """Reverse `escape_bytes`. Raises `Invalid` for a backslash that does not start an escape."""
    return _ESCAPE.sub(_unescape_byte, text)


def _escape_char(char: str) -> str:
    if char.isprintable() and char != "\\":
        return char
    return "".join(f"\\x{byte:02x}" for byte in char.encode(errors="surrogateescape"))


def _unescape_byte(match: re.Match[bytes]) -> bytes:
    if match["byte"]:
        return bytes.fromhex(match["byte"].decode())
    raise Invalid(
        f"the backslash at byte {match.start()} needs x and two hexadecimal digits after it; "
        r"write \x5c for a backslash",
        field="key",
    )


def count_of(number: int, noun: str) -> str:
    """Return `1 node` or `2 nodes`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def join_abbreviated(names: Sequence[str], count_max: int, separator: str = ", ") -> str:
    """Join the first names, and count the others: `a, b and 3 more`."""
    more = len(names) - count_max
    return separator.join(names[:count_max]) + (f" and {more} more" if more > 0 else "")


def format_size(size_bytes: int) -> str:
    """Format a size with a binary unit: `1.5 MiB`."""
    size, unit = float(size_bytes), "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if size < _KIB:
            break
        size, unit = size / _KIB, larger
    return f"{size:.0f} B" if unit == "B" else f"{size:.1f} {unit}"
