"""When DeCube ends the alarm NOSPACE by itself. The rules are the same for every store it runs."""

from __future__ import annotations

from typing import Final

from decube.store.types import NOSPACE, REQUEST_BYTES_MAX, Alarm

MIGRATION_FENCE: Final = Alarm(int.from_bytes(b"migrate"), NOSPACE)
"""Keeps the source of a migration read-only. Only an operator, or that migration, disarms it."""
FENCED: Final = "`decube migrate` has made this store read-only: use the new one"
REVISIONS_KEPT: Final = 1000
"""A full store first keeps this much history, so that briefly interrupted watches can resume."""
_FREE_SHARE_MIN: Final = 0.02
_FREE_SHARE_ENOUGH: Final = 0.25


def has_room(size_bytes: int, quota_bytes: int) -> bool:
    """Return whether a store of this size may accept writes again. A quota of 0 is no limit.

    The largest request must fit, or the write that raised the alarm would raise it again at once.
    """
    needed = max(_FREE_SHARE_MIN * quota_bytes, REQUEST_BYTES_MAX)
    free = quota_bytes - size_bytes
    return not quota_bytes or free >= min(needed, _FREE_SHARE_ENOUGH * quota_bytes)


def is_history_affordable(size_bytes: int, quota_bytes: int) -> bool:
    """Return whether a store that was full may keep its last `REVISIONS_KEPT` revisions."""
    return size_bytes < quota_bytes / 2
