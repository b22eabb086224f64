"""Formats timestamps as Kubernetes' `Time` and `MicroTime` do: RFC 3339 in UTC."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import datetime


def rfc3339(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00Z`."""
    return _format_second((time.year, time.month, time.day, time.hour, time.minute, time.second))


@lru_cache(maxsize=16)  # Most calls are for the current second.
def _format_second(fields: tuple[int, ...]) -> str:
    return "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}Z".format(*fields)


def rfc3339_micro(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00.000000Z`."""
    return f"{time.isoformat(timespec='microseconds')[:26]}Z"
