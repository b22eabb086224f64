"""Timestamps and durations: parsing as in Go, arithmetic, and the parts of a date."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Final
from zoneinfo import ZoneInfo

from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.syntax import Call, CompileIssue, Constant
from decube.kube.cel.language.types import DURATION, INT, STRING, TIMESTAMP
from decube.kube.cel.language.values import (
    Duration,
    EvaluationError,
    Timestamp,
    format_value_for_error,
)
from decube.kube.cel.libraries.conversions import PARSING_STEPS, conversion_from_string_error
from decube.kube.cel.libraries.standard import check_int_overflow, declare_operator
from decube.kube.validation.durations import SECOND, UNITS, parse_go_duration_ns

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.cel.language.values import Value

_TIMESTAMP: Final = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)T(\d\d?):(\d\d):(\d\d)(?:[.,](\d{1,9})\d*+)?(Z|[+-]\d\d:[0-5]\d)",
    re.ASCII,
)
_ZONE_OFFSET: Final = re.compile(r"([+-]?)(\d\d?):(\d\d?)", re.ASCII)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SECONDS: Final = range(-62135596800, 253402300800)
"""The years 1 to 9999."""
_ZONE_STEPS: Final = 500
_DATE_PARTS: Final[Mapping[str, Callable[[datetime], int]]] = {
    "getFullYear": lambda time: time.year,
    "getMonth": lambda time: time.month - 1,
    "getDayOfYear": lambda time: time.timetuple().tm_yday - 1,
    "getDayOfMonth": lambda time: time.day - 1,
    "getDate": lambda time: time.day,
    "getDayOfWeek": lambda time: time.isoweekday() % 7,
    "getHours": lambda time: time.hour,
    "getMinutes": lambda time: time.minute,
    "getSeconds": lambda time: time.second,
    "getMilliseconds": lambda time: time.microsecond // 1000,
}
_DURATION_PARTS: Final = {
    "getHours": "h",
    "getMinutes": "m",
    "getSeconds": "s",
    "getMilliseconds": "ms",
}


def parse_duration(text: str) -> Duration:
    """Parse a duration such as `1h30m`, like `time.ParseDuration`. Raises `EvaluationError`."""
    charge_cpu_budget(PARSING_STEPS + 5 * len(text))
    if (nanoseconds := parse_go_duration_ns(text)) is None:
        raise conversion_from_string_error(DURATION)
    return Duration(nanoseconds)


def parse_timestamp(text: str) -> Timestamp:
    """Parse a timestamp in the form of RFC 3339. Raises `EvaluationError`."""
    charge_cpu_budget(PARSING_STEPS + len(text))
    if match := _TIMESTAMP.fullmatch(text):
        *fields, fraction, zone = match.groups("")
        year, month, day, hour, minute, second = map(int, fields)
        with suppress(ValueError):
            local = datetime(year, month, day, hour, minute, second, tzinfo=UTC)
            offset_s = _parse_time_zone_offset_s(zone) or 0
            seconds = (local - _EPOCH) // timedelta(seconds=1) - offset_s
            return _timestamp_from_nanoseconds(
                seconds * SECOND + int(fraction.ljust(9, "0")), offset_s
            )
    raise conversion_from_string_error(TIMESTAMP)


def format_duration_as_seconds(duration: Duration) -> str:
    """Format a duration in seconds, such as `1.5s`, like CEL's `string(duration)`."""
    charge_cpu_budget(PARSING_STEPS)
    return f"{Decimal(repr(duration.nanoseconds / SECOND)).normalize():f}s"


def format_timestamp(timestamp: Timestamp) -> str:
    """Format a timestamp as RFC 3339 in its original time zone, like CEL's `string(timestamp)`."""
    offset_s = timestamp.zone_offset_s
    local = _to_datetime(timestamp, offset_s).replace(tzinfo=None).isoformat(timespec="seconds")
    fraction = f".{timestamp.nanoseconds % SECOND:09}".rstrip(".0")
    hours, minutes = divmod(abs(offset_s) // 60, 60)
    zone = f"{'-' if offset_s < 0 else '+'}{hours:02}:{minutes:02}" if offset_s else "Z"
    return f"{local}{fraction}{zone}"


def _parse_time_zone_offset_s(zone: str) -> int | None:
    match = _ZONE_OFFSET.fullmatch(zone)
    return match and int(f"{match[1]}60") * (int(match[2]) * 60 + int(match[3]))


def _timestamp_from_nanoseconds(nanoseconds: int, zone_offset_s: int = 0) -> Timestamp:
    if nanoseconds // SECOND not in _SECONDS:
        raise EvaluationError("timestamp overflow")
    return Timestamp(nanoseconds, zone_offset_s)


def _to_datetime(timestamp: Timestamp, offset_s: int) -> datetime:
    charge_cpu_budget(PARSING_STEPS)
    local = _timestamp_from_nanoseconds(timestamp.nanoseconds + offset_s * SECOND)
    return _EPOCH + timedelta(microseconds=local.nanoseconds // 1000)


def _extract_timestamp_component(
    extract: Callable[[datetime], int], timestamp: Timestamp, zone: str = ""
) -> int:
    offset_s = 0 if zone in ("", "UTC") else _parse_time_zone_offset_s(zone)
    if offset_s is not None:
        return extract(_to_datetime(timestamp, offset_s))
    charge_cpu_budget(_ZONE_STEPS + len(zone))
    try:
        return extract(_to_datetime(timestamp, 0).astimezone(ZoneInfo(zone)))
    except OverflowError:
        raise EvaluationError("timestamp overflow") from None
    except KeyError, ValueError, OSError:
        raise EvaluationError(f"unknown time zone {format_value_for_error(zone)}") from None


def _truncate_duration_to_unit(unit: str, duration: Duration) -> int:
    count = abs(duration.nanoseconds) // UNITS[unit]
    return -count if duration.nanoseconds < 0 else count


def _shift_timestamp_by_duration(
    timestamp: Timestamp, duration: Duration, sign: int = 1
) -> Timestamp:
    nanoseconds = timestamp.nanoseconds + sign * duration.nanoseconds
    return _timestamp_from_nanoseconds(nanoseconds, timestamp.zone_offset_s)


def _add_durations(left: Duration, right: Duration) -> Duration:
    return Duration(check_int_overflow(left.nanoseconds + right.nanoseconds))


def _subtract_timestamps_or_durations(
    left: Duration | Timestamp, right: Duration | Timestamp
) -> Duration:
    return Duration(check_int_overflow(left.nanoseconds - right.nanoseconds))


def _validate_duration_or_timestamp_literal(
    parse: Callable[[Value], object], call: Call
) -> CompileIssue | None:
    (argument,) = call.operands
    try:
        if isinstance(argument, Constant):
            parse(argument.value)
    except EvaluationError, TypeError:
        return CompileIssue(argument.offset, f"invalid {call.function} argument")
    return None


def _declare_date_part_getters() -> Iterator[FunctionOverload]:
    for function, extract in _DATE_PARTS.items():
        yield MemberOverload(
            function, [TIMESTAMP], INT, partial(_extract_timestamp_component, extract)
        )
        yield MemberOverload(
            function, [TIMESTAMP, STRING], INT, partial(_extract_timestamp_component, extract)
        )
    for function, unit in _DURATION_PARTS.items():
        yield MemberOverload(function, [DURATION], INT, partial(_truncate_duration_to_unit, unit))


def _timestamp_from_seconds(seconds: int) -> Timestamp:
    return _timestamp_from_nanoseconds(seconds * SECOND)


OVERLOADS: Final = (
    FunctionOverload("duration", [DURATION], DURATION, lambda duration: duration),
    FunctionOverload("timestamp", [TIMESTAMP], TIMESTAMP, lambda timestamp: timestamp),
    *(
        FunctionOverload(
            function,
            [source],
            result,
            parse,
            check_literals=partial(_validate_duration_or_timestamp_literal, parse),
        )
        for function, source, result, parse in (
            ("duration", STRING, DURATION, parse_duration),
            ("timestamp", STRING, TIMESTAMP, parse_timestamp),
            ("timestamp", INT, TIMESTAMP, _timestamp_from_seconds),
        )
    ),
    FunctionOverload("int", [DURATION], INT, lambda duration: duration.nanoseconds),
    FunctionOverload("int", [TIMESTAMP], INT, lambda timestamp: timestamp.nanoseconds // SECOND),
    FunctionOverload("string", [DURATION], STRING, format_duration_as_seconds),
    FunctionOverload("string", [TIMESTAMP], STRING, format_timestamp),
    declare_operator("_+_", [DURATION, DURATION], DURATION, _add_durations),
    declare_operator(
        "_+_",
        [DURATION, TIMESTAMP],
        TIMESTAMP,
        lambda left, right: _shift_timestamp_by_duration(right, left),
    ),
    declare_operator("_+_", [TIMESTAMP, DURATION], TIMESTAMP, _shift_timestamp_by_duration),
    declare_operator("_-_", [DURATION, DURATION], DURATION, _subtract_timestamps_or_durations),
    declare_operator(
        "_-_", [TIMESTAMP, DURATION], TIMESTAMP, partial(_shift_timestamp_by_duration, sign=-1)
    ),
    declare_operator("_-_", [TIMESTAMP, TIMESTAMP], DURATION, _subtract_timestamps_or_durations),
    *_declare_date_part_getters(),
)
