"""Compares today's responses with those of a released version."""

from __future__ import annotations

from typing import Any, Final

_SAFER_DEFAULTS: Final = (("on_lost", "retry", "fail"), ("max_running", 0, 1))
"""Fields of jobs with their old and new defaults, which also apply to stored jobs."""


def as_released(found: Any, released: Any, *ignored: str) -> Any:  # noqa: ANN401 - JSON
    """Return a response without its newer fields, and with the old values of `ignored` ones."""
    if isinstance(found, dict) and isinstance(released, dict):
        return {
            key: value
            if key in ignored or (key, value, found.get(key)) in _SAFER_DEFAULTS
            else as_released(found.get(key), value, *ignored)
            for key, value in released.items()
        }
    if isinstance(found, list) and isinstance(released, list) and len(found) == len(released):
        return [as_released(*pair, *ignored) for pair in zip(found, released, strict=True)]
    return found
