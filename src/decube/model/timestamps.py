"""Formats timestamps as Kubernetes' `Time` and `MicroTime` do: RFC 3339 in UTC."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import datetime


def rfc3339(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00Z`."""
    return f"{time.isoformat(timespec='seconds')[:19]}Z"


def rfc3339_micro(time: datetime) -> str:
    """Format a UTC time: `2026-01-01T00:00:00.000000Z`."""
    return f"{time.isoformat(timespec='microseconds')[:26]}Z"
