"""Converters and validators of arguments that several commands share."""

import os
import re
from typing import Final

from cyclopts import Parameter

from decube.cli.parsing.values import parsed_by
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.model.lease_ttl import TTL_S_MAX, TTL_S_MIN

_INT64_MAX: Final = 2**63 - 1
_PLAIN_SECONDS: Final = re.compile(r"[+-]?[0-9]+", re.ASCII)
# The number of digits that always fits into an int64 of the store.
_DIGITS_MAX: Final = 18


def to_printable_line(content: bytes) -> str:
    """Return bytes as one printable line, with escapes."""
    try:
        text = content.decode()
    except UnicodeDecodeError:
        return repr(content)[2:-1]
    return text if text.isprintable() else repr(text)[1:-1]


BYTES = parsed_by(os.fsencode)
"""Passes an argument on as raw bytes."""


def _validate_count(_hint: object, value: object) -> None:
    if isinstance(value, int) and value < 0:
        raise ValueError("it must not be negative")
    if isinstance(value, int) and value > _INT64_MAX:
        raise ValueError(f"it must be at most {_INT64_MAX}")


COUNT = Parameter(validator=_validate_count)
"""A count or revision: a non-negative int64."""


def parse_ttl_seconds(text: str) -> int:
    """Parse `90` or a duration like `5m` into whole seconds. Raises `Invalid`."""
    if len(text) > _DIGITS_MAX:
        raise Invalid(f'"{text}" is too long for a TTL', field="ttl")
    try:
        seconds = int(text) if _PLAIN_SECONDS.fullmatch(text) else parse_duration(text).seconds
    except ValueError as error:
        raise Invalid(str(error), field="ttl") from error
    if seconds < 0:
        raise Invalid(f'"{text}" is negative: a TTL is a number of seconds', field="ttl")
    return round(seconds) or int(seconds > 0)  # 0 can mean no limit


def parse_lease_ttl_seconds(text: str) -> int:
    """Return the TTL of a named lease. Raises `Invalid`; the REST API reads 0 as the default."""
    seconds = parse_ttl_seconds(text)
    if not TTL_S_MIN <= seconds <= TTL_S_MAX:
        raise Invalid(
            f"--ttl {text} is out of bounds: {TTL_S_MIN} to {TTL_S_MAX} seconds", field="ttl"
        )
    return seconds


def parse_key_value_pairs(option: str, arguments: tuple[str, ...]) -> dict[str, str]:
    """Parse the values of a repeated option. Raises `Invalid`."""
    pairs = {}
    for pair in arguments:
        key, equals, value = pair.partition("=")
        if not equals:
            raise Invalid(f'--{option} "{pair}" is not KEY=VALUE', field=option)
        pairs[key] = value
    return pairs
