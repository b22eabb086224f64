"""JSON merge patches (RFC 7396): `null` removes a field, lists are replaced."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.kube.metadata import JsonValue


def apply_merge_patch(value: JsonValue, patch: JsonValue) -> JsonValue:
    """Return a value with a JSON merge patch applied. The arguments are not modified."""
    if isinstance(patch, list):  # Unlike the RFC, Kubernetes also drops the nulls in its items.
        return [apply_merge_patch(None, item) for item in patch]
    if not isinstance(patch, dict):
        return patch
    merged = dict(value) if isinstance(value, dict) else {}
    for name, change in patch.items():
        if change is None:
            merged.pop(name, None)
        else:
            merged[name] = apply_merge_patch(merged.get(name), change)
    return merged
