"""Helpers for the counts of workloads: `IntOrString` values, annotations, and `omitempty`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast


def resolve_int_or_percent(value: int | str | None, total: int, *, round_up: bool) -> int:
    """Resolve a count or a percentage of `total`, like `intstr.GetScaledValueFromIntOrPercent`.

    `25%` of 10 is 2, or 3 with `round_up`. None is 0.
    """
    if value is None:
        return 0
    if isinstance(value, int):
        return value
    percent = int(value.removesuffix("%"))
    return -(-percent * total // 100) if round_up else percent * total // 100


def parse_non_negative_int(string: str | None) -> int | None:
    """Parse a non-negative decimal integer. Returns None for any other string."""
    return int(string) if string and string.isascii() and string.isdecimal() else None


def omit_empty_fields[StatusT: Mapping[str, object]](
    fields: StatusT,
) -> StatusT:
    """Drop zero and empty values like Go's `omitempty`, so that a status equals its stored form."""
    return cast(StatusT, {name: value for name, value in fields.items() if value})
