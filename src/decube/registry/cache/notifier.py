"""Wakes thousands of waiting watchers without starving other requests.

One change can concern hundreds of watchers. They are woken a few per iteration of the event loop,
and each receives all changes that accumulate until its turn.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Final

_WAKEUPS_PER_ITERATION: Final = 8


class WatcherWakeupQueue:
    """Wakes waiting watchers in order, a few per iteration of the event loop."""

    def __init__(self) -> None:
        self._waiters: deque[asyncio.Future[None]] = deque()

    def add(self, waiter: asyncio.Future[None]) -> None:
        """Queue the future that a watcher awaits; a later loop iteration completes it."""
        self._waiters.append(waiter)
        if len(self._waiters) == 1:
            waiter.get_loop().call_soon(self._wake_next_waiters)

    def _wake_next_waiters(self) -> None:
        for _ in range(min(_WAKEUPS_PER_ITERATION, len(self._waiters))):
            _wake_waiter(self._waiters.popleft())
        if self._waiters:
            self._waiters[0].get_loop().call_soon(self._wake_next_waiters)


class WatcherNotifier:
    """An auto-resetting `asyncio.Event` for one waiter, woken by a `WatcherWakeupQueue`."""

    __slots__ = ("_is_notified", "_queue", "_timer", "_timer_s", "_waiter")

    def __init__(self, queue: WatcherWakeupQueue) -> None:
        self._queue = queue
        self._is_notified = False
        self._waiter: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0

    def notify(self) -> None:
        """Wake the waiter, or make its next `wait` return at once."""
        if not self._is_notified:
            self._is_notified = True
            if self._waiter is not None:
                self._queue.add(self._waiter)

    async def wait(self, timeout_s: float) -> bool:
        """Wait for a notification. Return False on a timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while not self._is_notified and loop.time() < deadline_s:
            self._waiter = loop.create_future()
            self._schedule_wait_timeout(loop, deadline_s)
            try:
                await self._waiter
            except asyncio.CancelledError:
                self._cancel_wait_timeout()
                raise
            finally:
                self._waiter = None
        was_notified, self._is_notified = self._is_notified, False
        return was_notified

    def _schedule_wait_timeout(self, loop: asyncio.AbstractEventLoop, deadline_s: float) -> None:
        """Schedule the timeout of `wait` for `deadline_s`, unless an earlier timer is set."""
        if self._timer is None or self._timer_s > deadline_s:
            self._cancel_wait_timeout()
            self._timer, self._timer_s = loop.call_at(deadline_s, self._wake_on_timeout), deadline_s

    def _wake_on_timeout(self) -> None:
        self._timer = None
        if self._waiter is not None:
            _wake_waiter(self._waiter)

    def _cancel_wait_timeout(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def _wake_waiter(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
