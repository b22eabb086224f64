"""Patterns for the values of parameters.

RE2 matches in linear time and with limited memory, so no pattern can stop the server. It does not
support look-around and references to groups.
"""

from __future__ import annotations

from typing import Any, Final

from decube.kit.errors import Invalid
from decube.kit.offload import LARGE

PATTERN_LENGTH_MAX: Final = 1000
_MEMORY_BYTES_MAX: Final = 1 << 20
_INSTRUCTIONS_PER_UNIT: Final = 3000
_CACHED_MAX: Final = 256
_cache: Final[dict[str, Any]] = {}


def check_pattern(pattern: str, field: str) -> None:
    """Raise `Invalid` for a pattern that cannot be used."""
    if len(pattern) > PATTERN_LENGTH_MAX:
        raise Invalid(f"{field} is longer than {PATTERN_LENGTH_MAX} characters", field=field)
    try:
        _compiled(pattern)
    except ValueError as error:
        raise Invalid(
            f"{field} is not a regular expression of RE2: {error}", field=field
        ) from error


def matches(pattern: str, value: str) -> bool:
    """Return whether a valid pattern matches the whole value."""
    return _compiled(pattern).fullmatch(value) is not None


def match_weight(pattern: str, characters: int) -> int:
    """Return the weight of matching some text, for `kit.offload`. Compiling is never light."""
    compiled = _cache.get(pattern)
    if compiled is None:
        return LARGE
    return int(compiled.programsize) * characters // _INSTRUCTIONS_PER_UNIT


def _compiled(pattern: str) -> Any:  # noqa: ANN401 - RE2 has no types
    """Compile a pattern. Raises `ValueError` with the reason."""
    if (compiled := _cache.get(pattern)) is not None:
        return compiled
    import re2  # noqa: PLC0415 - only jobs with patterns need it

    options = re2.Options()
    options.log_errors = False
    options.max_mem = _MEMORY_BYTES_MAX
    try:
        compiled = re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0]
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise ValueError(text) from error
    if len(_cache) >= _CACHED_MAX:
        _cache.clear()
    _cache[pattern] = compiled
    return compiled
