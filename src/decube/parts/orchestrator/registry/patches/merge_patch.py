"""JSON merge patches (RFC 7396): `null` removes a field, lists are replaced."""

from __future__ import annotations

from typing import Any


def apply_merge_patch(value: Any, patch: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return the patched value."""
    if not isinstance(patch, dict):
        return patch
    merged = dict(value) if isinstance(value, dict) else {}
    for name, change in patch.items():
        if change is None:
            merged.pop(name, None)
        else:
            merged[name] = apply_merge_patch(merged.get(name), change)
    return merged
