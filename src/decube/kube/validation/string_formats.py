"""The `format` and `pattern` keywords for strings. Patterns use RE2, which runs in linear time."""

from __future__ import annotations

import re
from datetime import date
from email.utils import parseaddr
from ipaddress import ip_address, ip_interface
from typing import TYPE_CHECKING, Final

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.patterns import compile_pattern
from decube.kube.validation import formats
from decube.kube.validation.durations import parse_strfmt_duration_ns
from decube.kube.validation.urls import url_validation_error

if TYPE_CHECKING:
    from collections.abc import Callable

    FormatCheck = Callable[[str], object]

_HOST_LABEL_MAX: Final = 63
_HOST_MAX: Final = 255
_DURATION_MAX: Final = 1024
_ISBN_10_LENGTH: Final = 10
_EMAIL_MAX: Final = 400
"""An address has at most 254 characters. The parser recurses for each parenthesis."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_TIME: Final = re.compile(
    r"(?:[01]\d|2[0-3])(?::[0-5]\d){2}(?:[.,]\d++)?(?:Z|[+-]\d\d:\d\d)", re.ASCII
)
_LEADING_ZEROS: Final = re.compile(r"\b0+(?=\w)", re.ASCII)
_CIDR: Final = re.compile(r"[0-9A-Fa-f:.]++/[0-9]{1,3}")
_MAC_SEPARATORS: Final = ((":", 2), ("-", 2), (".", 4))
"""Each separator, with the number of digits between two of them."""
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


def _mac_matcher() -> FormatCheck:
    """Match addresses of 6, 8 or 20 bytes, like `net.ParseMAC`."""
    notations = (
        re.escape(separator).join([f"[0-9a-f]{{{digits}}}"] * (2 * size // digits))
        for separator, digits in _MAC_SEPARATORS
        for size in (6, 8, 20)
    )
    return _regex_matcher("|".join(notations))


def _can_parse(parse: Callable[[str], object], text: str) -> bool:
    try:
        parse(text)
    except ValueError:
        return False
    return True


def _is_date(text: str) -> bool:
    return bool(_DATE.fullmatch(text)) and _can_parse(date.fromisoformat, text)


def _is_date_time(text: str) -> bool:
    day, _, time = text.upper().partition("T")
    return _is_date(day) and bool(_TIME.fullmatch(time))


def _is_duration(text: str) -> bool:
    return len(text) <= _DURATION_MAX and parse_strfmt_duration_ns(text) is not None


def _is_ip(text: str) -> bool:
    return "%" not in text and _can_parse(ip_address, text)


def _is_cidr(text: str) -> bool:
    """Allow host bits and leading zeros, like `ParseCIDRSloppy`."""
    text = _LEADING_ZEROS.sub("", text)
    return bool(_CIDR.fullmatch(text)) and _can_parse(ip_interface, text)


def _is_hostname(text: str) -> bool:
    labels = text.split(".")
    return len(text) <= _HOST_MAX and all(
        0 < len(label) <= _HOST_LABEL_MAX
        and label[0] != "-"
        and label[-1] != "-"
        and label.replace("-", "").isalnum()
        for label in labels
    )


def _is_base64(text: str) -> bool:
    """Unlike Go's decoder, reject line breaks and the empty string."""
    return bool(text) and text.isprintable() and _can_parse(decode_base64, text)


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
    "byte": _is_base64,
    "cidr": _is_cidr,
    "creditcard": _is_credit_card,
    "date": _is_date,
    "datetime": _is_date_time,
    "duration": _is_duration,
    "email": lambda text: len(text) <= _EMAIL_MAX and "@" in parseaddr(text)[1],
    "hexcolor": _regex_matcher(r"#?(?:[0-9a-f]{3}|[0-9a-f]{6})"),
    "hostname": _is_hostname,
    "ipv4": lambda text: "." in text and _is_ip(_LEADING_ZEROS.sub("", text)),
    "ipv6": lambda text: ":" in text and _is_ip(text),
    "isbn": _is_isbn,
    "isbn10": lambda text: _is_isbn(text, (10,)),
    "isbn13": lambda text: _is_isbn(text, (13,)),
    "k8slongname": lambda text: not formats.subdomain(text),
    "k8sshortname": lambda text: not formats.dns_label_error(text),
    "mac": _mac_matcher(),
    "password": lambda _: True,
    "rgbcolor": re.compile(rf"rgb\({','.join([_COLOR_CHANNEL] * 3)}\)", re.ASCII).fullmatch,
    "ssn": _regex_matcher(r"\d{3}[- ]\d{2}[- ]\d{4}"),
    "uri": lambda text: not url_validation_error(text),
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
