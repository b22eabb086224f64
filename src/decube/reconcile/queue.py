"""A deduplicating, delaying work queue, like client-go's `workqueue.DelayingInterface`.

A key is in the queue at most once, so the queue is never longer than the number of objects. A key
that is added while a worker processes it is handed out again after `done`.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from decube.kit.errors import require

if TYPE_CHECKING:
    from decube.kit.clock import Clock


_STALE_ENTRIES_MAX: Final = 1_000
"""The heap is compacted when its stale entries outnumber its keys by this much."""


class WorkQueue[K]:
    """A work queue that hands out each key once its delay has passed. Not thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due_s: dict[K, float] = {}
        # An entry whose time differs from `_due_s` is stale, and is skipped.
        self._heap: list[tuple[float, int, K]] = []
        self._sequence = 0
        self._processing: set[K] = set()
        self._backlog: OrderedDict[K, None] = OrderedDict()
        self._is_backlog_next = False
        # Set whenever the head of the heap changes, or the backlog grows.
        self._changed = asyncio.Event()

    def __len__(self) -> int:
        return len(self._due_s.keys() | self._backlog)

    def depth(self) -> int:
        """Return the number of keys that are due, without those that wait for a requeue delay."""
        now_s = self._clock.monotonic_s()
        return len(
            {key for key, due_s in self._due_s.items() if due_s <= now_s}.union(self._backlog)
        )

    def add(self, key: K, *, after_s: float = 0.0) -> None:
        """Add a key after a delay, like `AddAfter`. The earlier of two due times wins."""
        due_s = self._clock.monotonic_s() + after_s
        if key in self._due_s and self._due_s[key] <= due_s:
            return
        self._due_s[key] = due_s
        if key not in self._processing:
            self._push_to_heap(key)

    def add_to_backlog(self, key: K) -> None:
        """Add a key of an informer's list, like controller-runtime's `LowPriority`.

        The backlog takes turns with the other keys, so a change does not wait for a whole list,
        and constant changes do not starve the list.
        """
        if key in self._processing:
            self.add(key)
        else:
            self._backlog[key] = None
            self._changed.set()

    async def take(self) -> K:
        """Wait for the next due key. One task takes all keys, and each needs a call of `done`."""
        while (wait_s := self._next_key_due_in_s()) > 0 and not self._backlog:
            await self._wait_for_queue_change(wait_s)
        if self._backlog and (wait_s > 0 or self._is_backlog_next):
            key, self._is_backlog_next = next(iter(self._backlog)), False
        else:
            key, self._is_backlog_next = heapq.heappop(self._heap)[2], True
        self._backlog.pop(key, None)
        self._due_s.pop(key, None)
        self._processing.add(key)
        return key

    def done(self, key: K) -> None:
        """Mark a key as processed, so that it can be handed out again."""
        require(key in self._processing, "`done` needs a key from `take`")
        self._processing.remove(key)
        if key in self._due_s:
            self._push_to_heap(key)

    def _push_to_heap(self, key: K) -> None:
        if len(self._heap) > 2 * len(self._due_s) + _STALE_ENTRIES_MAX:
            self._heap = [entry for entry in self._heap if self._is_heap_entry_current(entry)]
            heapq.heapify(self._heap)
        self._sequence += 1
        entry = (self._due_s[key], self._sequence, key)
        heapq.heappush(self._heap, entry)
        if self._heap[0] is entry:
            self._changed.set()

    def _is_heap_entry_current(self, entry: tuple[float, int, K]) -> bool:
        due_s, _, key = entry
        return key not in self._processing and self._due_s.get(key) == due_s

    def _next_key_due_in_s(self) -> float:
        """Return the time until the next key of the heap is due, infinite if it is empty."""
        while self._heap:
            if self._is_heap_entry_current(self._heap[0]):
                return self._heap[0][0] - self._clock.monotonic_s()
            heapq.heappop(self._heap)
        return math.inf

    async def _wait_for_queue_change(self, wait_s: float) -> None:
        """Wait until another key becomes the first one due in the queue, at most for `wait_s`."""
        self._changed.clear()
        if wait_s == math.inf:
            await self._changed.wait()
            return
        timer = asyncio.create_task(self._wake_taker_after(wait_s), name="queue-timer")
        try:
            await self._changed.wait()
        finally:
            timer.cancel()

    async def _wake_taker_after(self, wait_s: float) -> None:
        await self._clock.sleep(wait_s)
        self._changed.set()
