"""Converts a raw string value to the type of its setting.

All sources give strings, also the file: the key's type decides, not YAML's. So `id: no` is a name,
and `interval: 1:30`, which is 5400 in YAML 1.1, is rejected.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, get_args

import msgspec

from decube.config.keys import closest_valid_name
from decube.config.parsers import unquote
from decube.kit.durations import Duration, parse_duration
from decube.kit.net.addresses import Address, parse_address
from decube.kit.text import FALSE_SPELLINGS, TRUE_SPELLINGS

if TYPE_CHECKING:
    from decube.config.keys import Key

_SIZES: Final = {
    **{unit: 1 << 10 * power for power, unit in enumerate(("b", "kib", "mib", "gib", "tib"))},
    **{unit: 1 << 10 * power for power, unit in enumerate(("ki", "mi", "gi", "ti"), 1)},
    **{unit: 1000**power for power, unit in enumerate(("kb", "mb", "gb", "tb"), 1)},
}
_INTEGER_MAX: Final = 2**63 - 1
_SIZE: Final = re.compile(r"(?P<number>\d+)\s*(?P<unit>[A-Za-z]+)")


@dataclass(frozen=True, slots=True)
class RawValue:
    """An unparsed value of a setting, a string or a list of them, and where it was set."""

    raw: str | tuple[str, ...]
    origin: str
    in_file: bool = False


def convert_raw_value(key: Key, given: RawValue) -> object:
    """Convert and validate a setting's raw value. Raises `ValueError`."""
    if key.is_list:
        items = _split_list_value(given.raw) if isinstance(given.raw, str) else given.raw
        value: object = [_convert_scalar(key, element, in_file=given.in_file) for element in items]
    elif isinstance(given.raw, str):
        value = _convert_scalar(key, given.raw, in_file=given.in_file)
    else:
        raise ValueError("accepts one value, not a list")
    try:
        return msgspec.convert(value, key.annotation, dec_hook=_accept_parsed_value)
    except msgspec.ValidationError as error:
        reason = str(error).replace("`", "")
        raise ValueError(reason[:1].lower() + reason[1:]) from error


def _split_list_value(text: str) -> list[str]:
    """Split a string at commas, or parse it as a JSON list."""
    if text.lstrip().startswith("["):
        try:
            parsed = json.loads(text)
        except ValueError:
            pass  # an IPv6 address
        else:
            if all(isinstance(element, str) for element in parsed):
                return list(parsed)
    return [part for part in unquote(text).split(",") if part.strip()]


def _convert_scalar(key: Key, text: str, *, in_file: bool) -> object:
    # Bytes of the command line or environment that are not UTF-8 arrive as surrogates.
    if any("\ud800" <= char <= "\udfff" for char in text):
        raise ValueError("is not valid UTF-8")
    if key.secret:
        return text
    text = unquote(text)
    kind = key.item_type
    if choices := [choice for choice in get_args(kind) if isinstance(choice, str)]:
        return _convert_choice(text, choices)
    if kind is bool:
        return _convert_boolean(text)
    if kind is int:
        return _convert_integer(text, in_bytes=key.path.endswith("_bytes"), in_file=in_file)
    if kind is Duration:
        return _convert_duration(text, key.bare_number)
    if key.read is not None:
        text = key.read(text)
    return parse_address(text) if kind is Address else text


def _convert_choice(text: str, choices: list[str]) -> str:
    lowered = text.lower()
    if lowered not in choices:
        near = closest_valid_name(lowered, choices)
        hint = f"; did you mean {near}?" if near else ""
        raise ValueError(f'"{text}" is not one of {", ".join(filter(None, choices))}{hint}')
    return lowered


def _convert_boolean(text: str) -> bool:
    lowered = text.lower()
    if lowered not in TRUE_SPELLINGS + FALSE_SPELLINGS:
        raise ValueError(f'"{text}" is neither true nor false')
    return lowered in TRUE_SPELLINGS


def _convert_integer(text: str, *, in_bytes: bool, in_file: bool) -> int:
    if re.fullmatch(r"[+-]?\d+(:\d+)+(\.\d*)?", text):
        raise ValueError(f'"{text}" is a base-60 number in YAML: write it in decimal')
    if in_file and re.fullmatch(r"[+-]?0[0-7_]+", text):
        raise ValueError(f'"{text}" is an octal number in YAML: write it without the leading 0')
    number = _parse_integer(text)
    if in_bytes and (size := _SIZE.fullmatch(text)) and size["unit"].lower() in _SIZES:
        number = int(size["number"]) * _SIZES[size["unit"].lower()]
    if number is None:
        units = ", optionally with a unit like 4GiB" if in_bytes else ""
        raise ValueError(f'"{text}" is not a whole number{units}')
    if abs(number) > _INTEGER_MAX:
        raise ValueError(f'"{text}" is too large')
    return number


def _parse_integer(text: str) -> int | None:
    """Parse a decimal, hexadecimal or scientific number (4e9); None unless it is an integer."""
    try:
        return int(text, 16) if re.match(r"[+-]?0[xX]", text) else int(text)
    except ValueError:
        pass
    try:
        number = float(text)
    except ValueError:
        return None
    return int(number) if number.is_integer() else None


def _convert_duration(text: str, bare_number: str) -> Duration:
    if bare_number and not text:
        return Duration(0)
    return parse_duration(f"{text}{bare_number}" if text.isdecimal() else text)


def _accept_parsed_value(kind: type, value: object) -> Any:  # noqa: ANN401 - msgspec's hook
    """Pass through values that are already parsed, such as a `Duration` or an `Address`."""
    if isinstance(value, kind):
        return value
    raise NotImplementedError(kind)
