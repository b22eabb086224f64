"""The formats of texts that schemas can name."""

from __future__ import annotations

import re
from datetime import date, datetime
from email.utils import parseaddr
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_interface
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from decube.kit.go_base64 import decode_base64
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

if TYPE_CHECKING:
    from collections.abc import Callable

    Check = Callable[[str], object]

_HOST_LABEL_MAX: Final = 63
_HOST_MAX: Final = 255
_DURATION_MAX: Final = 1024
_EMAIL_MAX: Final = 400
"""An address has at most 254 characters. The parser recurses for each parenthesis."""
_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d[Tt]\d\d:\d\d:\d\d(?:\.\d+)?(?:[Zz]|[+-]\d\d:\d\d)", re.ASCII
)
_UNITS: Final = "ns|us|µs|μs|ms|s|m|h"
_LONG_UNITS: Final = "nano|micro|milli|sec|min|hr|hour|day|week|wk|d|w"
_DURATION: Final = re.compile(
    rf"[+-]?(?:0|(?:(?:\d++\.?\d*+|\.\d++)(?:{_UNITS}))+)"
    rf"|(?:\d++\s*+(?:{_UNITS}|(?:{_LONG_UNITS})(?:second)?s?)\s*)+"
)


def _pattern(text: str) -> Check:
    return re.compile(text, re.ASCII | re.IGNORECASE).fullmatch


def _uuid(version: str = "[0-9a-f]", variant: str = "[0-9a-f]") -> Check:
    four = "[0-9a-f]{4}"
    rest = f"{version}[0-9a-f]{{3}}-?{variant}[0-9a-f]{{3}}"
    return _pattern(f"[0-9a-f]{{8}}-?{four}-?{rest}-?[0-9a-f]{{12}}")


def readable_by(reader: Callable[[str], object]) -> Callable[[str], bool]:
    """Return the check that a text can be read."""

    def check(text: str) -> bool:
        try:
            reader(text)
        except ValueError:
            return False
        return True

    return check


def _moment(text: str) -> bool:
    return bool(_TIME.fullmatch(text)) and readable_by(datetime.fromisoformat)(text.upper())


def _hostname(text: str) -> bool:
    labels = text.split(".")
    return len(text) <= _HOST_MAX and all(
        0 < len(label) <= _HOST_LABEL_MAX
        and label[0] != "-"
        and label[-1] != "-"
        and label.replace("-", "").isalnum()
        for label in labels
    )


def _uri(text: str) -> bool:
    found = urlsplit(text)
    return text.startswith("/") or bool(found.scheme and (found.netloc or found.path))


def _base64(text: str) -> bool:
    return bool(text) and bool(decode_base64(text))


FORMATS: Final[dict[str, Check]] = {
    "byte": readable_by(_base64),
    "cidr": lambda text: "/" in text and readable_by(ip_interface)(text),
    "date": readable_by(date.fromisoformat),
    "datetime": _moment,
    "duration": lambda text: len(text) <= _DURATION_MAX and _DURATION.fullmatch(text),
    "email": lambda text: len(text) <= _EMAIL_MAX and "@" in parseaddr(text)[1],
    "hexcolor": _pattern(r"#?(?:[0-9a-f]{3}|[0-9a-f]{6})"),
    "hostname": _hostname,
    "ipv4": readable_by(IPv4Address),
    "ipv6": readable_by(IPv6Address),
    "k8slongname": lambda text: not formats.subdomain(text),
    "k8sshortname": lambda text: not formats.dns_label(text),
    "mac": _pattern(
        r"[0-9a-f]{2}(?:([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2}){4}(?:(?:\1[0-9a-f]{2}){2})?)"
    ),
    "password": lambda _: True,
    "uri": readable_by(_uri),
    "uuid": _uuid(),
    "uuid3": _uuid("3"),
    "uuid4": _uuid("4", "[89ab]"),
    "uuid5": _uuid("5", "[89ab]"),
}
"""The checks by the names of the formats without dashes."""
NUMBERS: Final = frozenset({"int32", "int64", "float", "double"})
REFUSED: Final = frozenset(
    {"bsonobjectid", "creditcard", "isbn", "isbn10", "isbn13", "rgbcolor", "ssn"}
)
"""Formats that Kubernetes checks and this server does not."""


def plain_name(name: str) -> str:
    """Return the name of a format as it is in the tables."""
    return name.replace("-", "")


# MERGED Patterns of schemas, which need linear time: none can keep the server busy.

_PATTERNS_MAX: Final = 1024
_MEMORY_BYTES_MAX: Final = 1024 * 1024


def matcher(pattern: str) -> Callable[[str], object]:
    """Return the function that finds a pattern in a text. Raises `ValueError` with the reason."""
    search: Callable[[str], object] = _compiled(pattern).search
    return search


def program_size(pattern: str) -> int:
    """Return the most steps that a pattern needs for a byte. Raises `ValueError`."""
    return int(_compiled(pattern).programsize)


@lru_cache(_PATTERNS_MAX)
def _compiled(pattern: str) -> Any:  # noqa: ANN401 - RE2 has no types
    import re2  # noqa: PLC0415 - only kinds with patterns need it

    options = re2.Options()
    options.log_errors = False
    options.max_mem = _MEMORY_BYTES_MAX
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0]
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise ValueError(text) from error
