"""Compares versions, and decides which ones may run in one cluster.

A version accepts those from 0.7 up to its own. Of later ones it accepts only the next minor
version: the others must judge for themselves. The data of older versions opens all the same.
"""

from __future__ import annotations

import re
from typing import Final

SKEW_POLICY: Final = "works with the versions from 0.7 up to the next minor one"
_OLDEST_SUPPORTED: Final = (0, 7)
_VERSION: Final = re.compile(r"(\d+)\.(\d+)\.(\d+)(?:\.post(\d+))?")


def parse_version(text: str) -> tuple[int, ...] | None:
    """Return the numbers of a version like `0.1.0.post20261219120000`, None for another text."""
    match = _VERSION.match(text)
    return None if match is None else tuple(int(number or 0) for number in match.groups())


def is_older(version: str, other: str) -> bool:
    """Return whether both versions are known, and the first is the older one."""
    numbers, others = parse_version(version), parse_version(other)
    return numbers is not None and others is not None and numbers < others


def is_too_old_to_mix(version: str) -> bool:
    """Return whether a version is known, and must not run beside this one."""
    numbers = parse_version(version)
    return numbers is not None and numbers[:2] < _OLDEST_SUPPORTED


def may_be_mixed(version: str, own: str) -> bool:
    """Return whether the version `own` accepts another one. An unknown version is not rejected."""
    numbers, own_numbers = parse_version(version), parse_version(own)
    if numbers is None or own_numbers is None:
        return True
    major, minor = own_numbers[:2]
    return _OLDEST_SUPPORTED <= numbers[:2] <= (major, minor + 1)
