"""Parses the timing of a schedule: a cron expression or a single date, and a time zone.

A cron expression has five fields: minute, hour, day of the month, month, day of the week. Fields
accept numbers, names such as MON or JAN, lists, ranges and steps. Macros such as `@daily` are
case-insensitive. A range of weekdays or months can wrap around, as `SAT-SUN` and `NOV-FEB` do.
`decube.kit.cron` computes the fire times.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, tzinfo
from functools import cache, lru_cache
from typing import Final
from zoneinfo import ZoneInfo, available_timezones

from decube.kit.cron import EXPRESSION_LENGTH_MAX, MACROS, CronSchedule, ever_fires, syntax_error
from decube.kit.errors import Invalid
from decube.model.names import quoted

_FIELDS: Final = {
    "minute": "0-59",
    "hour": "0-23",
    "day-of-month": "1-31",
    "month": "1-12 or JAN-DEC",
    "day-of-week": "0-7 or SUN-SAT",
}
_PERIODS: Final = ((60, "hour"), (24, "day"), (31, "month"), (12, "year"), (7, "week"))
"""For each field: the number of its values, and the period after which it starts again."""
_MONTHS: Final = {
    name: number
    for number, name in enumerate(
        ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"), 1
    )
}
_WEEKDAYS: Final = {
    name: number for number, name in enumerate(("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"))
}
_RANGE: Final = re.compile(r"([A-Z]+|[0-9]+)-([A-Z]+|[0-9]+)(?:/(0*[1-9][0-9]*))?")
_STEP: Final = re.compile(r"/([0-9]+)")


def parse_cron(cron: str, zone: str) -> CronSchedule:
    """Parse a cron expression. Raises `Invalid` for a bad expression or an unknown time zone."""
    time_zone = parse_zone(zone)
    return CronSchedule(_normalize_cron(cron), time_zone)


def cron_step_warnings(cron: str) -> tuple[str, ...]:
    """Return a warning for each field of a valid expression with a step beyond it, like `*/90`."""
    return tuple(
        f"the {name} {quoted(field)} has a step above {size}, so it matches once in every "
        f"{period}: steps start again with each {period}. List the times instead, in several "
        "schedules if necessary"
        for name, field, (size, period) in zip(_FIELDS, cron.split(), _PERIODS, strict=False)
        if any(int(step) > size for step in _STEP.findall(field))
    )


def parse_date(text: str, zone: str) -> datetime:
    """Parse the `at` of a one-time schedule into UTC. Without an offset it is local to `zone`.

    A local time that daylight saving time skips raises `Invalid`; a repeated one means its first
    occurrence.
    """
    try:
        date = datetime.fromisoformat(text.strip())
    except ValueError as error:
        example = "write it like 2026-12-01T08:00 or 2026-12-01T08:00:00Z"
        raise Invalid(f"at {quoted(text)} is not a date and time: {example}", field="at") from error
    if date.tzinfo is None:
        date = date.replace(tzinfo=parse_zone(zone))
    try:
        if date.astimezone(UTC).astimezone(date.tzinfo) != date:
            reason = f"the clocks of {zone} skip it on this day"
            raise Invalid(f"at {quoted(text)} does not exist: {reason}", field="at")
        return date.astimezone(UTC).replace(microsecond=0)
    except OverflowError as error:
        raise Invalid(f"at {quoted(text)} is out of range", field="at") from error


def parse_zone(name: str) -> tzinfo:
    """Return the time zone with an IANA name such as `Europe/Berlin`. Raises `Invalid`."""
    if name == "UTC":
        return UTC  # works without the time zone database
    try:
        return ZoneInfo(name)
    except (ValueError, OSError, KeyError) as error:
        raise Invalid(
            f"time_zone {quoted(name)} is unknown: {_suggest_time_zone(name)}", field="time_zone"
        ) from error


@lru_cache(maxsize=1024)
def _normalize_cron(cron: str) -> str:
    """Validate a cron expression, and return it as five fields with macros expanded."""
    expression = " ".join(cron.split())
    if expression.startswith("@"):
        if (expanded := MACROS.get(expression.lower())) is None:
            raise _invalid_cron_error(f"{quoted(expression)} is none of {', '.join(MACROS)}")
        return expanded
    fields = expression.split()
    if len(fields) != len(_FIELDS):
        raise _invalid_cron_error(f"{quoted(cron)} does not have the 5 fields {' '.join(_FIELDS)}")
    if len(expression) > EXPRESSION_LENGTH_MAX:
        limit = f"at most {EXPRESSION_LENGTH_MAX} are allowed"
        raise _invalid_cron_error(f"it has {len(expression)} characters, {limit}")
    fields[3] = _unwrap_ranges(fields[3], _MONTHS)
    fields[4] = _unwrap_ranges(fields[4], _WEEKDAYS)
    expression = " ".join(fields)
    if syntax_error(expression) or not ever_fires(expression):
        raise _invalid_cron_error(_explain_invalid_cron(fields))
    return expression


def _unwrap_ranges(field: str, names: dict[str, int]) -> str:
    """Replace the ranges of a cron field that wrap around by lists: `FRI-MON` by `5,6,0,1`."""
    lowest, size = min(names.values()), len(names)

    def unwrap(term: str) -> str:
        if (match := _RANGE.fullmatch(term.upper())) is None:
            return term
        first, last = (
            int(end) if end.isdigit() else names.get(end, -1) for end in match.group(1, 2)
        )
        if not lowest <= last < first <= size:  # Sunday is 7 too
            return term
        numbers = range(first, last + size + 1, int(match[3] or 1))
        return ",".join(str((number - lowest) % size + lowest) for number in numbers)

    return ",".join(map(unwrap, field.split(",")))


def _explain_invalid_cron(fields: list[str]) -> str:
    """Name the first invalid cron field; if each is valid alone, the date does not exist."""
    for index, (name, values) in enumerate(_FIELDS.items()):
        isolated = ["*"] * len(_FIELDS)
        isolated[index] = fields[index]
        if not syntax_error(" ".join(isolated)):
            continue
        advice = f"use {values}, *, lists, a-b or */n"
        for first, last in re.findall(r"([0-9]+)-([0-9]+)", fields[index]):
            if int(first) > int(last):
                advice = f"{first}-{last} runs backwards, write two ranges within {values}"
        return f"the {name} {quoted(fields[index])} is wrong: {advice}"
    return f"{quoted(' '.join(fields))} never comes: no month has this day"


def _invalid_cron_error(reason: str) -> Invalid:
    return Invalid(f"the cron expression is not valid: {reason}", field="cron")


@cache
def _available_time_zones() -> frozenset[str]:
    return frozenset(available_timezones())  # reads many files


def _suggest_time_zone(name: str) -> str:
    zones = _available_time_zones()
    if not zones:
        return "this server has no time zones, install the package tzdata"
    city = name.rpartition("/")[2].replace(" ", "_").lower()
    similar = sorted(zone for zone in zones if city and zone.lower().endswith(city))
    return f"did you mean {similar[0]}?" if similar else "write it like Europe/Berlin, or UTC"
