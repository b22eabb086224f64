"""The default `imagePullPolicy` of an image reference."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

PULL_POLICIES: Final = frozenset({"Always", "IfNotPresent", "Never"})
_REFERENCE_MAX: Final = 700
_PATH_COMPONENT: Final = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_HOST: Final = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_REFERENCE: Final = re.compile(
    rf"(?:(?:{_HOST}(?:\.{_HOST})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?/)?{_PATH_COMPONENT}(?:/{_PATH_COMPONENT})*"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?"
    r"(?P<digest>@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)


@lru_cache(maxsize=4096)
def default_pull_policy(image: str) -> str:
    """Return "Always" for an image that is untagged or tagged `latest`, else "IfNotPresent"."""
    match = _REFERENCE.fullmatch(image) if len(image) <= _REFERENCE_MAX else None
    if match is None:
        return "IfNotPresent"
    is_latest = match["tag"] == "latest" or not (match["tag"] or match["digest"])
    return "Always" if is_latest else "IfNotPresent"
