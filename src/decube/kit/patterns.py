"""Compiles the regular expressions of users with RE2, which matches in linear time."""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Any, Final

type Pattern = Any
"""A compiled pattern. RE2's module has no types."""
_PATTERNS_MAX: Final = 1024
_MEMORY_BYTES_MAX: Final = 1024 * 1024
_cache: Final[OrderedDict[str, Pattern]] = OrderedDict()
"""The least recently used come first. Unlike `lru_cache`, it can be read without compiling."""
_lock: Final = threading.Lock()
"""Worker threads compile too."""


def cached_pattern(pattern: str) -> Pattern | None:
    """Return a regular expression if it is compiled already. Compiling can take long."""
    with _lock:
        if (compiled := _cache.get(pattern)) is not None:
            _cache.move_to_end(pattern)
    return compiled


def compile_pattern(pattern: str) -> Pattern:
    """Return a compiled regular expression. Raises `ValueError` with RE2's message."""
    if (compiled := cached_pattern(pattern)) is not None:
        return compiled
    import re2  # noqa: PLC0415 - only users with patterns need it

    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    options.max_mem = _MEMORY_BYTES_MAX
    try:
        compiled = re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0]
        message = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise ValueError(message) from error
    with _lock:
        _cache[pattern] = compiled
        if len(_cache) > _PATTERNS_MAX:
            _cache.popitem(last=False)
    return compiled
