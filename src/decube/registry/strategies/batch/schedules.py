"""A CronJob's `spec.schedule`: five cron fields, a macro such as `@daily`, or `@every 1h`.

Syntax, error messages and times are those of robfig/cron's `ParseStandard`, which Kubernetes uses.
They differ from Debian's cron, which DeCube's own, non-Kubernetes jobs follow (`decube.kit.cron`):

* A day field with a step, such as `*/2`, is restricted. If both day fields are, either may match.
* A schedule is due whenever the local clock shows a matching time: never in the hour that daylight
  saving time skips, and twice in the one that it repeats.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import TYPE_CHECKING, Final, NamedTuple
from zoneinfo import ZoneInfo

from decube.kit.cron import MACROS, CronSchedule, syntax_error
from decube.kit.durations import parse_duration
from decube.kube.metadata import annotations_of
from decube.registry.upgrade_marks import DEBIAN_CRON

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import CronJob

_EVERY: Final = "@every "
_LENGTH_MAX: Final = 1024
_SEARCHED_DAYS_MAX: Final = 6 * 366
"""robfig/cron gives up after the fifth year from now. Some dates never come: 30 February."""
_DAY_S: Final = 24 * 3600
_INTEGER: Final = re.compile(r"[+-]?[0-9]+")
_DURATION_TERM: Final = re.compile(r"([0-9]*\.?[0-9]*)([^0-9.]*)")
_DURATION_UNITS: Final = ("ns", "us", "µs", "μs", "ms", "s", "m", "h")


class _CronFieldBounds(NamedTuple):
    """The minimum and maximum of a cron field, and the names of its values, such as `jan`."""

    minimum: int
    maximum: int
    names: tuple[str, ...] = ()


_FIELD_BOUNDS: Final = (
    _CronFieldBounds(0, 59),
    _CronFieldBounds(0, 23),
    _CronFieldBounds(1, 31),
    _CronFieldBounds(
        1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
    ),
    _CronFieldBounds(0, 6, ("sun", "mon", "tue", "wed", "thu", "fri", "sat")),
)


class _ParsedCronField(NamedTuple):
    """A parsed cron field: the values it matches, and whether it has `*` or `?` without a step."""

    values: frozenset[int]
    has_star: bool


class CronJobSchedule:
    """The schedule of a stored CronJob: a cron expression in a time zone, or a fixed interval."""

    def __init__(self, schedule: str, zone: str = "", *, is_debian: bool = False) -> None:
        """Parse `spec.schedule`. Raises `ValueError`, or `ZoneInfoNotFoundError` for the zone."""
        time_zone = ZoneInfo(zone or "UTC")
        self._rule: timedelta | _CronExpressionSchedule | CronSchedule
        try:
            self._rule = parse_schedule(schedule, time_zone)
        except ValueError:
            # Earlier releases stored extensions such as `L` for the last day. These keep running.
            expression = schedule.replace("?", "*")
            if syntax_error(expression):
                raise
            self._rule = CronSchedule(expression, time_zone)
        if is_debian:
            with suppress(ValueError):  # Only Kubernetes knows `@every`.
                self._rule = parse_debian_schedule(schedule, time_zone)

    @classmethod
    def of_cron_job(cls, cron_job: CronJob) -> CronJobSchedule:
        """Return a CronJob's schedule, by Debian's rules if an upgrade has marked it."""
        spec, is_debian = cron_job["spec"], DEBIAN_CRON in annotations_of(cron_job)
        return cls(spec["schedule"], spec.get("timeZone", ""), is_debian=is_debian)

    def most_recent_schedule_time(self, after: datetime, now: datetime) -> datetime | None:
        """Return the most recent scheduled time in the interval `(after, now]`, if there is one."""
        if not isinstance(self._rule, timedelta):
            return self._rule.latest(after, now)
        intervals = (now - after) // self._rule
        return after + intervals * self._rule if intervals > 0 else None

    def next_schedule_time(self, after: datetime, now: datetime) -> datetime | None:
        """Return the first scheduled time after `now`. Counts `@every` intervals from `after`."""
        if not isinstance(self._rule, timedelta):
            return next(self._rule.after(now), None)
        return after + ((now - after) // self._rule + 1) * self._rule


def parse_schedule(schedule: str, zone: tzinfo = UTC) -> timedelta | _CronExpressionSchedule:
    """Parse a CronJob's `schedule`, like cron's `ParseStandard`. Raises `ValueError`."""
    if len(schedule) > _LENGTH_MAX:
        raise ValueError(f"the expression has more than {_LENGTH_MAX} characters")
    if schedule.startswith(_EVERY):
        return _parse_every_macro_duration(schedule.removeprefix(_EVERY))
    if schedule.startswith("@") and schedule not in MACROS:
        raise ValueError(f"unrecognized descriptor: {schedule}")
    fields = MACROS.get(schedule, schedule).split()
    if len(fields) != len(_FIELD_BOUNDS):
        found = f"found {len(fields)}: [{' '.join(fields)}]"
        raise ValueError(f"expected exactly {len(_FIELD_BOUNDS)} fields, {found}")
    return _CronExpressionSchedule(
        list(map(_parse_cron_field, fields, _FIELD_BOUNDS, strict=False)), zone
    )


def parse_debian_schedule(schedule: str, zone: tzinfo) -> CronSchedule:
    """Parse a CronJob's `schedule` as release a9347073 did. Raises `ValueError`."""
    expression = MACROS.get(schedule, schedule).replace("?", "*")
    if error := syntax_error(expression):
        raise ValueError(error)
    return CronSchedule(expression, zone)


class _CronExpressionSchedule:
    """A five-field cron expression in a time zone, like cron's `SpecSchedule`."""

    def __init__(self, fields: list[_ParsedCronField], zone: tzinfo) -> None:
        self._minutes, self._hours, self._days, self._months, self._weekdays = fields
        self._zone = zone

    def after(self, start: datetime) -> Iterator[datetime]:
        """Yield the scheduled times after `start` in UTC, searching `_SEARCHED_DAYS_MAX` days."""
        first_day, start_s = start.astimezone(self._zone).date(), start.timestamp()
        for days in range(_SEARCHED_DAYS_MAX):
            for time_s in self._scheduled_times_on_day(first_day + timedelta(days)):
                if time_s > start_s:
                    yield datetime.fromtimestamp(time_s, UTC)

    def latest(self, after: datetime, until: datetime) -> datetime | None:
        """Return the last scheduled time in the interval `(after, until]`, if there is one."""
        last_day, until_s = until.astimezone(self._zone).date(), until.timestamp()
        # The interval can begin and end in the middle of a local day, and a day can have 23 hours.
        for days in range(min((until - after).days + 3, _SEARCHED_DAYS_MAX)):
            for time_s in reversed(self._scheduled_times_on_day(last_day - timedelta(days))):
                if time_s <= until_s:
                    latest = datetime.fromtimestamp(time_s, UTC)
                    return latest if latest > after else None
        return None

    def _scheduled_times_on_day(self, day: date) -> list[float]:
        """Return the scheduled times on a local date, as ascending Unix timestamps."""
        if not self._is_scheduled_on_day(day):
            return []
        midnight_s = datetime.combine(day, time(), UTC).timestamp()
        # There are two offsets around a change of the clocks. Each gives a candidate for a time.
        offsets_s = {self._utc_offset_s(midnight_s + days * _DAY_S) for days in (-1, 2)}
        return sorted(
            time_s
            for offset_s in offsets_s
            for hour in self._hours.values
            for minute in self._minutes.values
            for time_s in (midnight_s + hour * 3600 + minute * 60 - offset_s,)
            if len(offsets_s) == 1 or self._utc_offset_s(time_s) == offset_s
        )

    def _is_scheduled_on_day(self, day: date) -> bool:
        """Return whether a date matches the cron month and day fields, like `dayMatches`."""
        if day.month not in self._months.values:
            return False
        matches = day.day in self._days.values, day.isoweekday() % 7 in self._weekdays.values
        return all(matches) if self._days.has_star or self._weekdays.has_star else any(matches)

    def _utc_offset_s(self, time_s: float) -> float:
        offset = datetime.fromtimestamp(time_s, self._zone).utcoffset()
        return offset.total_seconds() if offset else 0.0


def _parse_cron_field(field: str, bounds: _CronFieldBounds) -> _ParsedCronField:
    """Parse one comma-separated field of a cron expression, like cron's `getField`."""
    terms = [_parse_cron_range(term, bounds) for term in field.split(",") if term]
    values = frozenset(value for term in terms for value in term.values)
    return _ParsedCronField(values, any(term.has_star for term in terms))


def _parse_cron_range(term: str, bounds: _CronFieldBounds) -> _ParsedCronField:
    """Parse a cron range such as `3`, `mon-fri` or `*/2`, like cron's `getRange`."""
    span, *steps = term.split("/")
    low, *highs = span.split("-")
    is_star = low in ("*", "?")
    first = bounds.minimum if is_star else _parse_cron_value(low, bounds)
    if is_star or (steps and not highs):
        last = bounds.maximum
    elif len(highs) > 1:
        raise ValueError(f"too many hyphens: {term}")
    else:
        last = _parse_cron_value(highs[0], bounds) if highs else first
    if len(steps) > 1:
        raise ValueError(f"too many slashes: {term}")
    step = _parse_non_negative_int(steps[0]) if steps else 1
    if first < bounds.minimum:
        raise ValueError(f"beginning of range ({first}) below minimum ({bounds.minimum}): {term}")
    if last > bounds.maximum:
        raise ValueError(f"end of range ({last}) above maximum ({bounds.maximum}): {term}")
    if first > last:
        raise ValueError(f"beginning of range ({first}) beyond end of range ({last}): {term}")
    if not step:
        raise ValueError(f"step of range should be a positive number: {term}")
    return _ParsedCronField(frozenset(range(first, last + 1, step)), is_star and step == 1)


def _parse_cron_value(text: str, bounds: _CronFieldBounds) -> int:
    name = text.lower()
    return (
        bounds.minimum + bounds.names.index(name)
        if name in bounds.names
        else _parse_non_negative_int(text)
    )


def _parse_non_negative_int(text: str) -> int:
    """Parse a number that is not negative, like `mustParseInt`."""
    problem = f'failed to parse int from {text}: strconv.Atoi: parsing "{text}"'
    if not _INTEGER.fullmatch(text):
        raise ValueError(f"{problem}: invalid syntax")
    if (number := int(text)).bit_length() >= 64:  # noqa: PLR2004 - Go's int
        raise ValueError(f"{problem}: value out of range")
    if number < 0:
        raise ValueError(f"negative number ({number}) not allowed: {text}")
    return number


def _parse_every_macro_duration(duration: str) -> timedelta:
    """Parse the duration of `@every`, like Go's `ParseDuration`: whole seconds, at least one."""
    problem = f"failed to parse duration {_EVERY}{duration}: time:"
    invalid = ValueError(f'{problem} invalid duration "{duration}"')
    unsigned = duration[1:] if duration.startswith(("+", "-")) else duration
    # The pattern also matches the end of the text.
    for number, unit in _DURATION_TERM.findall(unsigned)[:-1] if unsigned != "0" else ():
        if number in ("", "."):
            raise invalid
        if not unit:
            raise ValueError(f'{problem} missing unit in duration "{duration}"')
        if unit not in _DURATION_UNITS:
            raise ValueError(f'{problem} unknown unit "{unit}" in duration "{duration}"')
    try:
        return timedelta(seconds=max(1, int(parse_duration(duration).seconds)))
    except ValueError as error:
        raise invalid from error
