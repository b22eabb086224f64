"""Reads the store's current revision, which a consistent read from a cache has to wait for."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import Revision

EMPTY_READ: Final = RangeRequest(range=KeyRange(b"/decube/"), count_only=True)
"""The cheapest linearizable read: of one key that does not exist."""


async def read_current_revision(store: Store) -> Revision:
    """Return a revision that includes all acknowledged writes. A standby's `status` can lag."""
    return (await store.range(EMPTY_READ)).revision
