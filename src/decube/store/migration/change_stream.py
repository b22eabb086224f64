"""A buffered watch that yields a store's events in whole revisions."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.store.types import Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.store.protocol import Watch
    from decube.store.remote import RemoteStore
    from decube.store.types import Event, KeyRange

# With more events or bytes, the watch is read no further until they are taken.
WAITING_EVENTS_MAX: Final = 10_000
WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
# A watch reports the revision of an idle store only when it is asked.
ASK_AFTER_S: Final = 0.02


class ChangeStream:
    """A bounded queue of watch events. All events up to `position` have been taken."""

    def __init__(self, watch: Watch, position: int) -> None:
        self.position = position
        self._watch = watch
        self._read_revision = position
        self._pending: list[Event] = []
        self._bytes = 0
        self._arrived = asyncio.Event()
        self._has_room = asyncio.Event()
        self._has_room.set()
        self._reading = asyncio.create_task(self._read_watch_events(), name="migration-changes")

    @classmethod
    @asynccontextmanager
    async def watch_after(
        cls, store: RemoteStore, keys: KeyRange, revision: int, *, with_previous: bool = False
    ) -> AsyncIterator[ChangeStream]:
        """Watch the changes after a revision. `take` raises `Compacted` if they are gone."""
        request = WatchRequest(
            range=keys,
            start_revision=Revision(revision + 1),
            prev_kv=with_previous,
            progress=True,
        )
        async with store.watch(request) as watch:
            changes = cls(watch, revision)
            try:
                yield changes
            finally:
                await cancel_and_wait(changes._reading)

    async def _read_watch_events(self) -> None:
        try:
            async for batch in self._watch:
                await self._has_room.wait()
                self._pending += batch.events
                self._bytes += sum(len(event.kv.value) for event in batch.events)
                self._read_revision = max(self._read_revision, batch.revision)
                if len(self._pending) > WAITING_EVENTS_MAX or self._bytes > WAITING_BYTES_MAX:
                    self._has_room.clear()
                self._arrived.set()
        finally:
            self._arrived.set()

    def wake(self) -> None:
        """Make a waiting `take` return without events."""
        self._arrived.set()

    async def take(self) -> Sequence[Event]:
        """Wait for events and return them. Raises the error that ended the watch."""
        if self._read_revision <= self.position:
            await self._arrived.wait()
        return self._take_pending_events(self._read_revision)

    def take_nowait(self) -> Sequence[Event]:
        """Return the events that have arrived."""
        return self._take_pending_events(self._read_revision)

    async def take_until(self, revision: int) -> Sequence[Event]:
        """Return the next events up to a revision. Call it until `position` has reached it."""
        while self._read_revision <= self.position < revision:
            await wait_at_most(self._arrived.wait(), ASK_AFTER_S)
            self._raise_watch_error()
            self._arrived.clear()
            if self._read_revision <= self.position:
                self._watch.request_progress()
        return self._take_pending_events(revision)

    def _take_pending_events(self, revision: int) -> Sequence[Event]:
        self._raise_watch_error()
        taken, self._pending = self._pending, []
        if self._read_revision > revision:
            later = next(
                (index for index, event in enumerate(taken) if event.kv.mod_revision > revision),
                len(taken),
            )
            taken, self._pending = taken[:later], taken[later:]
        self.position = max(self.position, min(revision, self._read_revision))
        self._bytes = sum(len(event.kv.value) for event in self._pending)
        if not self._pending:
            self._arrived.clear()
            self._has_room.set()
        return taken

    def _raise_watch_error(self) -> None:
        if self._reading.done():
            self._reading.result()
