"""Parses the timing of a schedule: a cron expression or a single date, and a time zone.

A cron expression has five fields: minute, hour, day of the month, month, day of the week. Fields
accept numbers, names such as MON or JAN, lists, ranges and steps. Macros such as `@daily` are
case-insensitive. `decube.kit.cron` computes the fire times.
"""

from __future__ import annotations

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


def parse_cron(cron: str, zone: str) -> CronSchedule:
    """Parse a cron expression. Raises `Invalid` for a bad expression or an unknown time zone."""
    time_zone = parse_zone(zone)
    return CronSchedule(_normalize_cron(cron), time_zone)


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
        if date.astimezone(UTC).astimezone(date.tzinfo) != date:
            reason = f"the clocks of {zone} skip it on this day"
            raise Invalid(f"at {quoted(text)} does not exist: {reason}", field="at")
    try:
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
    if syntax_error(expression) or not ever_fires(expression):
        raise _invalid_cron_error(_explain_invalid_cron(fields))
    return expression


def _explain_invalid_cron(fields: list[str]) -> str:
    """Name the first invalid cron field; if each is valid alone, the date does not exist."""
    for index, (name, values) in enumerate(_FIELDS.items()):
        isolated = ["*"] * len(_FIELDS)
        isolated[index] = fields[index]
        if syntax_error(" ".join(isolated)):
            return (
                f"the {name} {quoted(fields[index])} is wrong: use {values}, *, lists, a-b or */n"
            )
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
