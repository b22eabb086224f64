"""Tracks the long polls of executors on this server, and wakes one for each new run.

Waking one poll per run spreads runs over all idle executors, and avoids a thundering herd. Short
runs share an executor while it has capacity, because more requests would cost more than the runs.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.jobs.runs.dispatch.matching import matcher
from decube.model.namespace_grants import GRANT_PREFIX

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


class LongPoll:
    """An executor's waiting request for up to `free` runs, and for runs to stop.

    A newer poll of the same session replaces it.
    """

    def __init__(self, labels: Mapping[str, str], session: str, free: int) -> None:
        self.labels = labels
        self.can_take = matcher(labels)
        self.session = session
        self.free = free
        self.woken = asyncio.Event()
        self.is_ended = False

    def end(self) -> None:
        """Make the poll respond now, without runs."""
        self.is_ended = True
        self.woken.set()


class LongPolls:
    """All waiting long polls. The longest-waiting executor is woken first."""

    def __init__(self) -> None:
        self._idle: dict[LongPoll, None] = {}
        self._idle_by_label: dict[tuple[str, str], dict[LongPoll, None]] = {}
        self._woken: set[LongPoll] = set()
        self._newest: dict[str, LongPoll] = {}
        # The poll that was woken last, and its remaining capacity.
        self._latest: tuple[LongPoll, int] | None = None

    @property
    def has_idle(self) -> bool:
        """Whether any executor with free capacity is waiting in a long poll."""
        return bool(self._idle)

    def join(self, poll: LongPoll) -> None:
        """Register an executor's long poll, and end that executor's previous one."""
        if (previous := self._newest.get(poll.session)) is not None:
            previous.end()
        self._newest[poll.session] = poll

    def mark_idle(self, poll: LongPoll) -> None:
        """Mark a long poll as waiting for runs. Check the queue afterwards, to miss no run."""
        poll.woken.clear()
        self._woken.discard(poll)
        if poll.free:
            self._idle[poll] = None
            for label in poll.labels.items():
                self._idle_by_label.setdefault(label, {})[poll] = None

    def _mark_busy(self, poll: LongPoll) -> None:
        if poll in self._idle:
            del self._idle[poll]
            for label in poll.labels.items():
                del self._idle_by_label[label][poll]
                if not self._idle_by_label[label]:
                    del self._idle_by_label[label]

    def leave(self, poll: LongPoll) -> None:
        """Unregister an executor's long poll that has ended."""
        self._mark_busy(poll)
        self._woken.discard(poll)
        if self._newest.get(poll.session) is poll:
            del self._newest[poll.session]

    def share_of(self, poll: LongPoll, runs: int) -> int:
        """Return how many queued runs one executor may take, so that all woken ones get a share."""
        others = len(self._woken) - (poll in self._woken)
        return -(-runs // (others + 1))

    def wake(self, labels: Collection[tuple[str, str]], *, is_short: bool = False) -> bool:
        """Wake the long poll of one executor with a run's labels. Return whether there is one."""
        if is_short and self._latest is not None:
            poll, capacity = self._latest
            if capacity and poll in self._woken and poll.can_take(labels):
                self._latest = poll, capacity - 1
                return True
        # An executor for all namespaces has the label of none.
        indexed = (label for label in labels if not label[0].startswith(GRANT_PREFIX))
        candidates = (self._idle_by_label.get(label, {}) for label in indexed)
        for poll in min(candidates, key=len, default=self._idle):
            if poll.can_take(labels):
                self._mark_busy(poll)
                self._woken.add(poll)
                poll.woken.set()
                self._latest = poll, poll.free - 1
                return True
        return False

    def wake_session(self, session: str) -> None:
        """Wake an executor's long poll, because one of its runs must be stopped."""
        if (poll := self._newest.get(session)) is not None:
            poll.woken.set()
