"""The paths of Vault that jobs name, and the patterns by which settings allow them. No I/O."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

NAMESPACE_SEGMENT: Final = "{namespace}"
# Nothing that a URL or Vault would decode, expand or normalize into another path.
_SEGMENT: Final = re.compile(r"(?!\.+$)[A-Za-z0-9_.@=-]+")
_LENGTH_MAX: Final = 512


def vault_path_error(path: str) -> str:
    """Return why a text is not a path such as `secret/shop/database`, or ""."""
    if len(path) > _LENGTH_MAX:
        return f"has more than {_LENGTH_MAX} characters"
    if not all(map(_SEGMENT.fullmatch, path.split("/"))):
        return (
            "is not a path like secret/shop/database: use letters, digits and _.@=- between "
            "single slashes, and no .."
        )
    return ""


def paths_of(namespace: str, patterns: Iterable[str]) -> list[str]:
    """Return the paths that some patterns stand for in a namespace."""
    return [pattern.replace(NAMESPACE_SEGMENT, namespace) for pattern in patterns]


def is_below(path: str, prefixes: Iterable[str]) -> bool:
    """Return whether a path is one of the prefixes, or below one."""
    return any(f"{path}/".startswith(f"{prefix}/") for prefix in prefixes)
