"""When a CronJob runs: cron expressions with five fields, their short forms, and `@every 1h30m`.

When clocks change, a daily Job still runs once on that day.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

_SHORT: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_EVERY: Final = "@every "
_FIELDS: Final = 5
_LIMITS: Final = ((0, 59), (0, 23), (1, 31), (1, 12), (0, 6))
_LENGTH_MAX: Final = 200
"""Longer expressions take long to evaluate."""
_ANY_DAY: Final = datetime(2026, 1, 1, tzinfo=UTC)
_UNITS_S: Final = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_DURATION: Final = re.compile(r"(?:\d+(?:\.\d+)?(?:h|ms|m|s))+", re.ASCII)
_PART: Final = re.compile(r"(\d+(?:\.\d+)?)(h|ms|m|s)", re.ASCII)


class Schedule:
    """The times of an expression in a time zone."""

    def __init__(self, text: str, zone: str = "") -> None:
        """Read an expression. Raises `ValueError`, and `ZoneInfoNotFoundError` for the zone."""
        self._zone = ZoneInfo(zone or "UTC")
        self._interval: timedelta | None = None
        self._cron = ""
        if text.startswith(_EVERY):
            self._interval = _interval(text.removeprefix(_EVERY))
        else:
            self._cron = _expression(text)

    def latest(self, after: datetime, now: datetime) -> datetime | None:
        """Return the last time after a moment that is not after now."""
        if self._interval is not None:
            count = (now - after) // self._interval
            return after + count * self._interval if count > 0 else None
        # With a part of a second, the search backwards begins with the second itself.
        start = now.replace(microsecond=1).astimezone(self._zone)
        local = next(CronSim(self._cron, start, reverse=True), None)
        found = None if local is None else local.astimezone(UTC)
        return found if found is not None and found > after else None

    def next(self, after: datetime, now: datetime) -> datetime | None:
        """Return the first time after now, if the last run was after a moment."""
        if self._interval is not None:
            return after + ((now - after) // self._interval + 1) * self._interval
        local = next(CronSim(self._cron, now.astimezone(self._zone)), None)
        return None if local is None else local.astimezone(UTC)


def _expression(text: str) -> str:
    if len(text) > _LENGTH_MAX:
        raise ValueError(f"the expression has more than {_LENGTH_MAX} characters")
    if text.startswith("@"):
        if text not in _SHORT:
            raise ValueError(f"unrecognized descriptor: {text}")
        return _SHORT[text]
    fields = text.split()
    if len(fields) != _FIELDS:
        found = " ".join(fields)
        raise ValueError(f"expected exactly {_FIELDS} fields, found {len(fields)}: [{found}]")
    for field, limits in zip(fields, _LIMITS, strict=True):
        for part in field.split(","):
            _check_numbers(part, *limits)
    cron = " ".join("*" if field == "?" else field for field in fields)
    _check(cron)
    return cron


def _check_numbers(part: str, least: int, most: int) -> None:
    """Check the numbers in a part of a field, such as `3`, `1-5` or `*/2`."""
    numbers = [int(text) for text in part.partition("/")[0].split("-") if text.isdecimal()]
    if numbers and numbers[0] < least:
        raise ValueError(f"beginning of range ({numbers[0]}) below minimum ({least}): {part}")
    if numbers and numbers[-1] > most:
        raise ValueError(f"end of range ({numbers[-1]}) above maximum ({most}): {part}")
    if numbers and numbers[0] > numbers[-1]:
        first, last = numbers[0], numbers[-1]
        raise ValueError(f"beginning of range ({first}) beyond end of range ({last}): {part}")


@lru_cache(maxsize=1024)
def _check(cron: str) -> None:
    try:
        CronSim(cron, _ANY_DAY)
    except CronSimError as error:
        raise ValueError(f"{error} in {cron}") from error


def _interval(text: str) -> timedelta:
    if not _DURATION.fullmatch(text):
        raise ValueError(f"failed to parse duration @every {text}")
    seconds = sum(float(number) * _UNITS_S[unit] for number, unit in _PART.findall(text))
    return timedelta(seconds=max(1, int(seconds)))
