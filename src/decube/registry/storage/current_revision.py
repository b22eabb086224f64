"""Lets concurrent requests share their reads of the store's current revision."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.store.revisions import read_current_revision

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import Revision


class CurrentRevisionReader:
    """Batches concurrent reads of the store's revision, as etcd batches `ReadIndex` requests.

    Callers that arrive during a read share the next read, because the one in flight could miss a
    write acknowledged before their call. Only the store's own timeout limits a read.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._one_at_a_time = asyncio.Lock()
        self._next_read: asyncio.Task[Revision] | None = None

    async def read(self) -> Revision:
        """Return a revision that includes every write acknowledged before this call."""
        if self._next_read is None:
            self._next_read = asyncio.create_task(
                self._read_revision_for_waiters(), name="current-revision"
            )
            self._next_read.add_done_callback(_mark_exception_retrieved)
        return await asyncio.shield(self._next_read)

    async def _read_revision_for_waiters(self) -> Revision:
        async with self._one_at_a_time:
            self._next_read = None
            return await read_current_revision(self._store)


def _mark_exception_retrieved(read: asyncio.Task[Revision]) -> None:
    """Keep asyncio from logging the error of a read whose callers were all cancelled."""
    if not read.cancelled():
        read.exception()
