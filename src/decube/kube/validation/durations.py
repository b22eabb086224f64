"""Parses durations exactly like Kubernetes, for `format: duration` and for CEL."""

from __future__ import annotations

import re
from typing import Final

SECOND: Final = 10**9
UNITS: Final = {
    "ns": 1, "us": 10**3, "µs": 10**3, "μs": 10**3, "ms": 10**6, "s": SECOND, "m": 60 * SECOND,
    "h": 3600 * SECOND,
}  # fmt: skip
"""The nanoseconds of each unit of a duration."""
_TERM: Final = rf"(?=\.?\d)0*+(\d{{0,19}})(?:\.(\d{{0,30}})\d*+)?({'|'.join(UNITS)})"
_DURATION_TERM: Final = re.compile(_TERM, re.ASCII)
_DURATION: Final = re.compile(rf"[+-]?(?:(?:{_TERM})++|0)", re.ASCII)
_WORDY_TERM: Final = re.compile(r"(?<!\d)(\d{1,18})\s*+([A-Za-zµ]++)", re.ASCII)
_DAY: Final = 24 * 3600 * SECOND
_SHORT_UNITS: Final = {**UNITS, "hr": UNITS["h"], "d": _DAY, "w": 7 * _DAY, "wk": 7 * _DAY}
_UNIT_PREFIXES: Final = {
    "nano": "ns", "micro": "us", "milli": "ms", "sec": "s", "min": "m", "hour": "h", "day": "d",
    "week": "w",
}  # fmt: skip
_INT64: Final = range(-(2**63), 2**63)


def parse_go_duration_ns(text: str) -> int | None:
    """Parse a duration such as `1h30m`, like `time.ParseDuration`. None if it is invalid."""
    if not _DURATION.fullmatch(text):
        return None
    total = sum(
        int(f"0{whole}{fraction}") * UNITS[unit] // 10 ** len(fraction)
        for whole, fraction, unit in _DURATION_TERM.findall(text)
    )
    nanoseconds = -total if text[0] == "-" else total
    return nanoseconds if nanoseconds in _INT64 else None


def parse_strfmt_duration_ns(text: str) -> int | None:
    """Also parse `1d` or `3 weeks`, like `strfmt.ParseDuration`, which skips unknown terms."""
    if (nanoseconds := parse_go_duration_ns(text)) is not None:
        return nanoseconds
    terms = [
        int(count) * unit_ns
        for count, unit in _WORDY_TERM.findall(text)
        if (unit_ns := _duration_unit_in_nanoseconds(unit.lower()))
    ]
    return sum(terms) if terms else None


def _duration_unit_in_nanoseconds(unit: str) -> int:
    short = next((short for word, short in _UNIT_PREFIXES.items() if unit.startswith(word)), unit)
    return _SHORT_UNITS.get(short, 0)
