"""The workflows that wait for room under a concurrency limit.

Each waits in the queue of one full limit, by priority and then by age. Of the queues that may have
room, only the first head is woken; the next follows once it has started or is blocked again. So a
start does not reconcile the rest of the queue.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping, Sequence

type _Limit = tuple[str, int]
"""A name and a size, because jobs can give the limit of a label different sizes."""
type _Rank = tuple[int, str]
"""The negated priority, and the id of the run, which sorts by age."""


class WorkflowBacklog:
    """Queues blocked workflows, and calls `wake` for those that may start."""

    def __init__(self, wake: Callable[[str], None]) -> None:
        self._wake = wake
        self._queues: dict[_Limit, list[_Rank]] = {}
        self._positions: dict[str, tuple[_Limit, _Rank]] = {}
        self._may_have_room: set[_Limit] = set()

    def add(self, run_id: str, priority: int, full: Sequence[_Limit]) -> bool:
        """Let a workflow wait for one of its full limits. Return whether it heads that queue."""
        position = self._positions.get(run_id)
        if position is None or position[0] not in full:
            self._leave_queue(run_id)
            position = self._positions[run_id] = full[0], (-priority, run_id)
            insort(self._queues.setdefault(full[0], []), position[1])
        limit, rank = position
        if is_head := self._queues[limit][0] == rank:
            self._may_have_room.discard(limit)
        self._wake_first_head()
        return is_head

    def give_way(self, run_id: str, priority: int, limits: Mapping[str, int]) -> bool:
        """Queue a workflow if it would take room from an earlier one whose turn is coming."""
        contested = [
            (name, limits[name])
            for name, size in self._may_have_room
            if name in limits and self._queues[name, size][0] < (-priority, run_id)
        ]
        if contested:
            self.add(run_id, priority, contested)
            self._may_have_room.add(self._positions[run_id][0])
        return bool(contested)

    def remove(self, run_id: str) -> None:
        """Take a workflow out of its queue, if it is in one."""
        self._leave_queue(run_id)
        self._wake_first_head()

    def wake_heads(self, freed: Container[str]) -> None:
        """Let the workflows that wait for one of these limits try again."""
        self._may_have_room.update(limit for limit in self._queues if limit[0] in freed)
        self._wake_first_head()

    def _leave_queue(self, run_id: str) -> None:
        if run_id not in self._positions:
            return
        limit, rank = self._positions.pop(run_id)
        queue = self._queues[limit]
        del queue[bisect_left(queue, rank)]
        if queue:
            self._may_have_room.add(limit)
        else:
            del self._queues[limit]
            self._may_have_room.discard(limit)

    def _wake_first_head(self) -> None:
        if self._may_have_room:
            _, run_id = min(self._queues[limit][0] for limit in self._may_have_room)
            self._wake(run_id)
