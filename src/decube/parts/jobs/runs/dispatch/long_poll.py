"""The executors that wait for work on this server.

An executor is woken for a run that it can have, one for each run. So runs are spread over all idle
executors, and many of them do not compete for one run. Quick runs share an executor, as long as it
has room: more requests would cost more than the runs.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping


class Waiter:
    """An executor that waits, until it is woken or asks again.

    It wants up to `free` runs, and those to stop.
    """

    def __init__(self, labels: Mapping[str, str], session: str, free: int) -> None:
        self.labels = labels
        self.session = session
        self.free = free
        self.woken = asyncio.Event()
        self.is_replaced = False


class Waiters:
    """All that wait; the one that has waited longest is woken first."""

    def __init__(self) -> None:
        self._idle: dict[Waiter, None] = {}
        self._woken: set[Waiter] = set()
        self._newest: dict[str, Waiter] = {}
        # The executor that was woken last, and for how many more runs it has room.
        self._latest: tuple[Waiter, int] | None = None

    @property
    def are_idle(self) -> bool:
        """Whether one of them can be woken for a run."""
        return bool(self._idle)

    def join(self, waiter: Waiter) -> None:
        """Add an executor. Its earlier request ends."""
        if (earlier := self._newest.get(waiter.session)) is not None:
            earlier.is_replaced = True
            earlier.woken.set()
        self._newest[waiter.session] = waiter

    def rest(self, waiter: Waiter) -> None:
        """Let an executor be woken from now on; it looks for runs after this."""
        waiter.woken.clear()
        self._woken.discard(waiter)
        if waiter.free:
            self._idle[waiter] = None

    def leave(self, waiter: Waiter) -> None:
        """Remove an executor."""
        self._idle.pop(waiter, None)
        self._woken.discard(waiter)
        if not waiter.is_replaced:
            self._newest.pop(waiter.session, None)

    def share_of(self, waiter: Waiter, runs: int) -> int:
        """Return how many runs are left for an executor if all that were woken get as many."""
        others = len(self._woken) - (waiter in self._woken)
        return -(-runs // (others + 1))

    def wake(self, labels: Iterable[tuple[str, str]], *, is_quick: bool = False) -> None:
        """Wake an executor that has these labels for a run."""
        if is_quick and self._latest is not None:
            waiter, room = self._latest
            if room and waiter in self._woken and _has(waiter, labels):
                self._latest = waiter, room - 1
                return
        for waiter in self._idle:
            if _has(waiter, labels):
                del self._idle[waiter]
                self._woken.add(waiter)
                waiter.woken.set()
                self._latest = waiter, waiter.free - 1
                return

    def wake_session(self, session: str) -> None:
        """Wake the executor of a session, which has a run to stop."""
        if (waiter := self._newest.get(session)) is not None:
            waiter.woken.set()


def _has(waiter: Waiter, labels: Iterable[tuple[str, str]]) -> bool:
    return all(waiter.labels.get(name) == value for name, value in labels)
