"""The default `imagePullPolicy` of an image reference."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from decube.cri.image_names import REFERENCE

PULL_POLICIES: Final = frozenset({"Always", "IfNotPresent", "Never"})
_REFERENCE_MAX: Final = 700


@lru_cache(maxsize=4096)
def default_pull_policy(image: str) -> str:
    """Return "Always" for an image that is untagged or tagged `latest`, else "IfNotPresent"."""
    match = REFERENCE.fullmatch(image) if len(image) <= _REFERENCE_MAX else None
    if match is None:
        return "IfNotPresent"
    is_latest = match["tag"] == "latest" or not (match["tag"] or match["digest"])
    return "Always" if is_latest else "IfNotPresent"
