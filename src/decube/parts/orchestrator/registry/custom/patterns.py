"""Patterns of schemas, which need linear time: none can keep the server busy."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_PATTERNS_MAX: Final = 1024
_MEMORY_BYTES_MAX: Final = 1024 * 1024


def matcher(pattern: str) -> Callable[[str], object]:
    """Return the function that finds a pattern in a text. Raises `ValueError` with the reason."""
    search: Callable[[str], object] = _compiled(pattern).search
    return search


def program_size(pattern: str) -> int:
    """Return the most steps that a pattern needs for a byte. Raises `ValueError`."""
    return int(_compiled(pattern).programsize)


@lru_cache(_PATTERNS_MAX)
def _compiled(pattern: str) -> Any:  # noqa: ANN401 - RE2 has no types
    import re2  # noqa: PLC0415 - only kinds with patterns need it

    options = re2.Options()
    options.log_errors = False
    options.max_mem = _MEMORY_BYTES_MAX
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0]
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise ValueError(text) from error
