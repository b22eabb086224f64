"""References to images, and when they are pulled by default."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

PULL_POLICIES: Final = frozenset({"Always", "IfNotPresent", "Never"})
_REFERENCE_MAX: Final = 700
_PART: Final = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_HOST: Final = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_REFERENCE: Final = re.compile(
    rf"(?:(?:{_HOST}(?:\.{_HOST})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?/)?{_PART}(?:/{_PART})*"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?"
    r"(?P<digest>@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)


@lru_cache(maxsize=4096)
def pull_policy(image: str) -> str:
    """Return the policy for an image: without a version it can change, so it is always pulled."""
    found = _REFERENCE.fullmatch(image) if len(image) <= _REFERENCE_MAX else None
    if found is None:
        return "IfNotPresent"
    is_latest = found["tag"] == "latest" or not (found["tag"] or found["digest"])
    return "Always" if is_latest else "IfNotPresent"
