"""Formats timestamps as Kubernetes' `Time` and `MicroTime` do: RFC 3339 in UTC."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import lru_cache


def rfc3339(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00Z`."""
    return _format_second((time.year, time.month, time.day, time.hour, time.minute, time.second))


def rfc3339_of_unix_ns(unix_ns: int) -> str:
    """Format nanoseconds since 1970, rounded down to the second."""
    return rfc3339(datetime.fromtimestamp(unix_ns // 10**9, UTC))


@lru_cache(maxsize=16)  # Most calls are for the current second.
def _format_second(fields: tuple[int, ...]) -> str:
    return "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}Z".format(*fields)


def rfc3339_micro(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00.000000Z`."""
    return f"{time.isoformat(timespec='microseconds')[:26]}Z"
