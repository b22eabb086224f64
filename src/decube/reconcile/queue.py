"""Keys that wait to be reconciled.

Each key is in the queue at most once, however often it is added, so the queue is never longer than
the number of objects. A key that is added while it is being reconciled is handed out again
afterwards: `take` never returns a key that another worker still has.
"""

from __future__ import annotations

import asyncio
import heapq
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from decube.kit.errors import require

if TYPE_CHECKING:
    from decube.kit.clock import Clock

K = TypeVar("K")

_OUTDATED_MAX: Final = 1_000
"""Outdated entries that the heap may have in addition to as many as it has keys."""


class WorkQueue(Generic[K]):
    """Hands out each key when it is due. Used on one event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due_s: dict[K, float] = {}
        # Entries whose time is not that of `_due_s` are outdated and skipped.
        self._heap: list[tuple[float, int, K]] = []
        self._added = 0
        self._in_work: set[K] = set()
        # Set once, when the first entry changes, and then replaced.
        self._changed = asyncio.Event()
        # Only one worker waits for the next key. Otherwise each key would wake all of them.
        self._turn = asyncio.Lock()

    def __len__(self) -> int:
        return len(self._due_s)

    def add(self, key: K, *, after_s: float = 0.0) -> None:
        """Make a key due after a delay. An earlier due time stays."""
        due_s = self._clock.monotonic_s() + after_s
        if key in self._due_s and self._due_s[key] <= due_s:
            return
        self._due_s[key] = due_s
        if key not in self._in_work:
            self._push(key)

    async def take(self) -> K:
        """Wait for the next due key. The caller must return it with `done`."""
        async with self._turn:
            while (wait_s := self._wait_s()) is None or wait_s > 0:
                await self._wait_for_change(wait_s)
            _, _, key = heapq.heappop(self._heap)
            del self._due_s[key]
            self._in_work.add(key)
            return key

    def done(self, key: K) -> None:
        """Return a key after its reconciliation."""
        require(key in self._in_work, "only a key that was taken can be returned")
        self._in_work.remove(key)
        if key in self._due_s:
            self._push(key)

    def _push(self, key: K) -> None:
        if len(self._heap) > 2 * len(self._due_s) + _OUTDATED_MAX:
            self._heap = [entry for entry in self._heap if self._is_current(entry)]
            heapq.heapify(self._heap)
        self._added += 1
        entry = (self._due_s[key], self._added, key)
        heapq.heappush(self._heap, entry)
        if self._heap[0] is entry:
            self._changed.set()
            self._changed = asyncio.Event()

    def _is_current(self, entry: tuple[float, int, K]) -> bool:
        due_s, _, key = entry
        return key not in self._in_work and self._due_s.get(key) == due_s

    def _wait_s(self) -> float | None:
        """Return the time until the next key is due; None for an empty queue."""
        while self._heap:
            if self._is_current(self._heap[0]):
                return self._heap[0][0] - self._clock.monotonic_s()
            heapq.heappop(self._heap)
        return None

    async def _wait_for_change(self, wait_s: float | None) -> None:
        """Wait until another key is the first one, or for `wait_s`."""
        changed = self._changed.wait()
        if wait_s is None:
            await changed
            return
        waits: list[asyncio.Task[object]] = [
            asyncio.create_task(changed, name="queue-changed"),
            asyncio.create_task(self._clock.sleep(wait_s), name="queue-timer"),
        ]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()
