"""Keeps the fields of a stored object that this release does not know.

Two releases can share a store. Without this, a write of the older one would remove the fields that
only the newer one knows:

    stored   {"spec": {"nodeName": "a", "color": "red"}}
    before   {"spec": {"nodeName": "a"}}                      what this release reads
    after    {"spec": {"nodeName": "b"}}                      what it writes
    result   {"spec": {"nodeName": "b", "color": "red"}}
"""

from __future__ import annotations

from typing import Any


def keep_unknown_fields(stored: Any, before: Any, after: Any, *, omits_empty: bool = True) -> Any:  # noqa: ANN401 - what JSON holds
    """Return `after` with the unknown fields of `stored`. Changed lists are replaced as a whole.

    Without `omits_empty`, an object that `after` lacks was removed, like the entry of a map.
    """
    if before == after:
        return stored
    if not (isinstance(stored, dict) and isinstance(before, dict) and isinstance(after, dict)):
        return after
    kept = dict(after)
    for name, value in stored.items():
        if before.get(name) == after.get(name):
            kept[name] = value
        elif isinstance(value, dict) and (omits_empty or name in after):
            # An object of which only defaults are left is omitted.
            inner = keep_unknown_fields(
                value, before.get(name, {}), after.get(name, {}), omits_empty=omits_empty
            )
            if inner or name in after:
                kept[name] = inner
    return kept
