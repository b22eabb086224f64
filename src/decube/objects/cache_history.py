"""The recent events of a cache, and their delivery to watches and event handlers."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Compacted
from decube.store.types import Revision
lazy from decube.objects.cache_storage import CacheEvent

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator, Sequence

    type CacheWatch[V] = AsyncIterator[tuple[CacheEvent[V], ...]]

EVENTS_MAX: Final = 10_000
BYTES_MAX: Final = 64 * 1024 * 1024
_REVISION: Final = attrgetter("revision")


class CacheHistory[V]:
    """A bounded buffer of a cache's recent events, which all its watches share.

    A watch keeps only its revision, so a slow one delays no other. If that revision has left the
    buffer, the watch ends with `Compacted`, as in the store.
    """

    def __init__(self, events_max: int = EVENTS_MAX, bytes_max: int = BYTES_MAX) -> None:
        # A list, because watches read its end: a deque must be walked from an end.
        self._events: list[CacheEvent[V]] = []
        self._bytes = 0
        self._events_max = events_max
        self._bytes_max = bytes_max
        self._start = Revision(0)
        self._restarts = 0
        self.revision = Revision(0)
        self._advanced = asyncio.Event()
        # Watches do not wake up for a revision that changed nothing here.
        self._changed = asyncio.Event()
        # Each handler with the future that its `run_handler` awaits.
        self._handlers: dict[asyncio.Future[None], Callable[[Sequence[CacheEvent[V]]], None]] = {}

    def restart(self, revision: Revision) -> None:
        """Clear the history after a relist; its handlers and watches end."""
        self._restarts += 1
        self._events.clear()
        self._bytes = 0
        self._start = self.revision = revision
        _wake_waiters(self._advanced)
        _wake_waiters(self._changed)
        for ended in self._handlers:
            if not ended.done():
                ended.set_exception(self._reloaded_error())

    def append(self, events: Sequence[CacheEvent[V]], revision: Revision) -> None:
        """Add the cache's events up to a revision, wake the watches, and call the handlers."""
        self.revision = revision
        _wake_waiters(self._advanced)
        if not events:
            return
        self._events += events
        for event in events:
            self._bytes += event.size_bytes
        self._evict_oldest_events()
        _wake_waiters(self._changed)
        for ended, handle in self._handlers.items():
            if not ended.done():
                try:
                    handle(events)
                except Exception as error:  # noqa: BLE001 - raised in the handler's own task
                    ended.set_exception(error)

    async def wait_until(self, revision: Revision) -> None:
        """Return when the history reaches a revision."""
        while self.revision < revision:
            await self._advanced.wait()

    def watch(self, seen: Revision) -> CacheWatch[V]:
        """Return a stream of the events after revision `seen`, including future ones."""
        return self._watch(seen, self._restarts)  # after a restore, revisions do not show a reload

    async def _watch(self, seen: Revision, restarts: int) -> CacheWatch[V]:
        while self._restarts == restarts:
            events = tuple(self.between(seen, self.revision))
            seen = max(seen, self.revision)
            if events:
                yield events
            else:
                await self._changed.wait()
        raise self._reloaded_error()

    async def run_handler(
        self, seen: Revision, handle: Callable[[Sequence[CacheEvent[V]]], None]
    ) -> None:
        """Pass the events after revision `seen` to `handle`, and future ones as they are added."""
        if missed := tuple(self.between(seen, self.revision)):
            handle(missed)
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._handlers[ended] = handle
        try:
            await ended
        finally:
            del self._handlers[ended]

    def between(self, seen: Revision, until: Revision) -> Iterator[CacheEvent[V]]:
        """Return the events after revision `seen` up to `until`. Raises `Compacted` at once."""
        if seen < self._start:
            raise Compacted(
                f"the changes after revision {seen} are not in the cache any more",
                compact_revision=self._start,
            )
        first = bisect_right(self._events, seen, key=_REVISION)
        last = bisect_right(self._events, until, first, key=_REVISION)
        return iter(self._events[first:last])

    def _reloaded_error(self) -> Compacted:
        return Compacted("the cache was reloaded", compact_revision=self._start)

    def _evict_oldest_events(self) -> None:
        """Drop the events of the oldest revisions until the history is within its limits."""
        removed = 0
        while len(self._events) - removed > self._events_max or self._bytes > self._bytes_max:
            self._start = self._events[removed].revision
            while removed < len(self._events) and self._events[removed].revision == self._start:
                self._bytes -= self._events[removed].size_bytes
                removed += 1
        del self._events[:removed]


def _wake_waiters(event: asyncio.Event) -> None:
    event.set()
    event.clear()
