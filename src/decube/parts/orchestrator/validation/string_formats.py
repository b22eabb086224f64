"""The `format` and `pattern` keywords for strings. Patterns use RE2, which runs in linear time."""

from __future__ import annotations

import re
from datetime import date, datetime
from email.utils import parseaddr
from ipaddress import IPv4Address, IPv6Address, ip_interface
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.patterns import compile_pattern
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.formats import make_is_valid_check_from_parser

if TYPE_CHECKING:
    from collections.abc import Callable

    FormatCheck = Callable[[str], object]

_HOST_LABEL_MAX: Final = 63
_HOST_MAX: Final = 255
_DURATION_MAX: Final = 1024
_ISBN_10_LENGTH: Final = 10
_EMAIL_MAX: Final = 400
"""An address has at most 254 characters. The parser recurses for each parenthesis."""
_DATE_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d[Tt]\d\d:\d\d:\d\d(?:\.\d+)?(?:[Zz]|[+-]\d\d:\d\d)", re.ASCII
)
_UNITS: Final = "ns|us|µs|μs|ms|s|m|h"
_LONG_UNITS: Final = "nano|micro|milli|sec|min|hr|hour|day|week|wk|d|w"
_DURATION: Final = re.compile(
    rf"[+-]?(?:0|(?:(?:\d++\.?\d*+|\.\d++)(?:{_UNITS}))+)"
    rf"|(?:\d++\s*+(?:{_UNITS}|(?:{_LONG_UNITS})(?:second)?s?)\s*)+"
)
_COLOR_CHANNEL: Final = r"\s*(?:[1-9]?\d|1\d\d|2[0-4]\d|25[0-5])\s*"
_CARD_NUMBER: Final = re.compile(
    r"4\d{12}(?:\d{3})?|(?:5[1-5]\d\d|6011|65\d\d|35\d\d)\d{12}|3[47]\d{13}"
    r"|(?:30[0-5]|3[68]\d)\d{11}|(?:2131|1800)\d{11}"
)


def _regex_matcher(text: str) -> FormatCheck:
    return re.compile(text, re.ASCII | re.IGNORECASE).fullmatch


def _uuid_matcher(version: str = "[0-9a-f]", variant: str = "[0-9a-f]") -> FormatCheck:
    four = "[0-9a-f]{4}"
    rest = f"{version}[0-9a-f]{{3}}-?{variant}[0-9a-f]{{3}}"
    return _regex_matcher(f"[0-9a-f]{{8}}-?{four}-?{rest}-?[0-9a-f]{{12}}")


def _is_date_time(text: str) -> bool:
    return bool(_DATE_TIME.fullmatch(text)) and make_is_valid_check_from_parser(
        datetime.fromisoformat
    )(text.upper())


def _is_hostname(text: str) -> bool:
    labels = text.split(".")
    return len(text) <= _HOST_MAX and all(
        0 < len(label) <= _HOST_LABEL_MAX
        and label[0] != "-"
        and label[-1] != "-"
        and label.replace("-", "").isalnum()
        for label in labels
    )


def _is_uri(text: str) -> bool:
    parts = urlsplit(text)
    return text.startswith("/") or bool(parts.scheme and (parts.netloc or parts.path))


def _is_base64(text: str) -> bool:
    return bool(text) and bool(decode_base64(text))


def _is_isbn(text: str, lengths: tuple[int, ...] = (10, 13)) -> bool:
    compact = re.sub(r"[\s-]+", "", text, flags=re.ASCII)
    if len(compact) not in lengths or not re.fullmatch(r"[0-9]{9}(?:X|[0-9]+)", compact):
        return False
    digits = [10 if digit == "X" else int(digit) for digit in compact]
    if len(digits) == _ISBN_10_LENGTH:
        return sum(weight * digit for weight, digit in enumerate(digits, 1)) % 11 == 0
    return (sum(digits[::2]) + 3 * sum(digits[1::2])) % 10 == 0


def _is_credit_card(text: str) -> bool:
    """Check the issuer's prefix, the length, and the Luhn checksum."""
    compact = re.sub(r"[^0-9]+", "", text)
    if not _CARD_NUMBER.fullmatch(compact):
        return False
    digits = [int(digit) for digit in reversed(compact)]
    return (sum(digits[::2]) + sum(sum(divmod(2 * digit, 10)) for digit in digits[1::2])) % 10 == 0


FORMAT_CHECKS: Final[dict[str, FormatCheck]] = {
    "bsonobjectid": _regex_matcher(r"[0-9a-f]{24}"),
    "byte": make_is_valid_check_from_parser(_is_base64),
    "cidr": lambda text: "/" in text and make_is_valid_check_from_parser(ip_interface)(text),
    "creditcard": _is_credit_card,
    "date": make_is_valid_check_from_parser(date.fromisoformat),
    "datetime": _is_date_time,
    "duration": lambda text: len(text) <= _DURATION_MAX and _DURATION.fullmatch(text),
    "email": lambda text: len(text) <= _EMAIL_MAX and "@" in parseaddr(text)[1],
    "hexcolor": _regex_matcher(r"#?(?:[0-9a-f]{3}|[0-9a-f]{6})"),
    "hostname": _is_hostname,
    "ipv4": make_is_valid_check_from_parser(IPv4Address),
    "ipv6": make_is_valid_check_from_parser(IPv6Address),
    "isbn": _is_isbn,
    "isbn10": lambda text: _is_isbn(text, (10,)),
    "isbn13": lambda text: _is_isbn(text, (13,)),
    "k8slongname": lambda text: not formats.subdomain(text),
    "k8sshortname": lambda text: not formats.dns_label_error(text),
    "mac": _regex_matcher(
        r"[0-9a-f]{2}(?:([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2}){4}(?:(?:\1[0-9a-f]{2}){2})?)"
    ),
    "password": lambda _: True,
    "rgbcolor": re.compile(rf"rgb\({','.join([_COLOR_CHANNEL] * 3)}\)", re.ASCII).fullmatch,
    "ssn": _regex_matcher(r"\d{3}[- ]\d{2}[- ]\d{4}"),
    "uri": make_is_valid_check_from_parser(_is_uri),
    "uuid": _uuid_matcher(),
    "uuid3": _uuid_matcher("3"),
    "uuid4": _uuid_matcher("4", "[89ab]"),
    "uuid5": _uuid_matcher("5", "[89ab]"),
}
"""The check for each `format`, by its normalized name."""


def normalize_format_name(name: str) -> str:
    """Return the name of a `format` without dashes: `date-time` is `datetime`."""
    return name.replace("-", "")


def compile_schema_pattern(pattern: str) -> Callable[[str], object]:
    """Compile a schema's `pattern` and return its search function. Raises `ValueError`."""
    search: Callable[[str], object] = compile_pattern(pattern).search
    return search


def compiled_regex_size(pattern: str) -> int:
    """Return the size of a compiled regex, a measure of matching cost. Raises `ValueError`."""
    return int(compile_pattern(pattern).programsize)
