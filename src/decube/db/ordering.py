r"""Order-preserving key encodings, for primary keys and index entries.

    int        count of bytes + 128, then the bytes; negative numbers inverted      7  81 07
    float      IEEE 754, sign bit inverted; negative numbers inverted
    str        UTF-8, whose order is that of the characters                         a  61
    datetime   microseconds since year 1, in UTC; those without a zone come first
    Decimal    sign, exponent, digits; NaN comes first

An index entry continues after the value, so strings and bytes there end with `00 01`, and a `00` in
them becomes `00 FF`: no value is a prefix of another one.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import msgspec

from decube.kit.errors import Invalid

_NONE: Final = b"\x00"
_PRESENT: Final = b"\x01"
_INTEGER_BYTES_MAX: Final = 126
_DOUBLE: Final = struct.Struct(">d")
_MICROSECOND: Final = timedelta(microseconds=1)
_YEAR_1: Final = datetime(1, 1, 1)  # noqa: DTZ001 - the offset is subtracted separately


class KeyEncoding(msgspec.Struct, frozen=True):
    """The order-preserving key encoding of a type. `name` is stored in schemas.

    `rank` returns a value's sort key; None if values compare as they are. `ends` is whether the
    encoding is self-delimiting.
    """

    name: str
    type: Any
    encode: Callable[[Any], bytes]
    ends: bool = True
    rank: Callable[[Any], Any] | None = None

    def entry(self, value: object) -> bytes:
        """Encode a value, or None, for the middle of a key."""
        if value is None:
            return _NONE
        if self.ends:
            return _PRESENT + self.encode(value)
        return _PRESENT + self.encode(value).replace(b"\0", b"\0\xff") + b"\0\1"

    def prefix(self, value: object) -> bytes:
        """Encode a prefix of a string or bytes, for a prefix scan of an index."""
        return _PRESENT + self.encode(value).replace(b"\0", b"\0\xff")


def _integer(number: int) -> bytes:
    size = ((number if number >= 0 else ~number).bit_length() + 7) // 8
    if size > _INTEGER_BYTES_MAX:
        raise Invalid("a number in a key can have up to 300 digits")
    if number >= 0:
        return bytes((0x80 + size,)) + number.to_bytes(size, "big")
    return bytes((0x7F - size,)) + (number + (1 << 8 * size)).to_bytes(size, "big")


def _float(number: float) -> bytes:
    bits = _DOUBLE.pack(number + 0.0)  # -0.0 becomes 0.0
    if bits[0] < 0x80:  # noqa: PLR2004 - the sign bit
        return bytes((bits[0] | 0x80,)) + bits[1:]
    return _inverted(bits)


def _inverted(content: bytes) -> bytes:
    return bytes(255 - byte for byte in content)


def _text(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise Invalid(f"{text!r} contains a half of a surrogate pair, which is not text") from error


def _datetime(timestamp: datetime) -> bytes:
    offset = timestamp.utcoffset()
    elapsed = timestamp.replace(tzinfo=None) - _YEAR_1
    if offset is None:
        return b"\x00" + _integer(elapsed // _MICROSECOND)
    # Not by astimezone, which fails near the years 1 and 9999.
    return b"\x01" + _integer((elapsed - offset) // _MICROSECOND)


def _time(timestamp: time) -> bytes:
    return _datetime(datetime.combine(date(1, 1, 1), timestamp))


def _decimal(number: Decimal) -> bytes:
    if number.is_nan():
        return b"\x00"
    if number.is_infinite():
        return b"\xff" if number > 0 else b"\x01"
    if not number:
        return b"\x80"
    sign, digits, _ = number.as_tuple()
    text = "".join(map(str, digits)).strip("0")
    size = _integer(number.adjusted()) + text.encode() + b"\0"
    return b"\x02" + _inverted(size) if sign else b"\x81" + size


def _duration(duration: timedelta) -> bytes:
    return _integer(duration // _MICROSECOND)


KEY_ENCODINGS: Final[Mapping[str, KeyEncoding]] = {
    kind.name: kind
    for kind in (
        KeyEncoding("bool", bool, lambda value: b"\1" if value else b"\0"),
        KeyEncoding("int", int, _integer),
        KeyEncoding("float", float, _float),
        KeyEncoding("str", str, _text, ends=False),
        KeyEncoding("bytes", bytes, bytes, ends=False),
        KeyEncoding("datetime", datetime, _datetime, rank=_datetime),
        KeyEncoding("date", date, lambda day: _integer(day.toordinal())),
        KeyEncoding("time", time, _time, rank=_time),
        KeyEncoding("timedelta", timedelta, _duration),
        KeyEncoding("Decimal", Decimal, _decimal, rank=_decimal),
        KeyEncoding("UUID", UUID, lambda value: value.bytes),
    )
}
