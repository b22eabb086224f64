"""The workflows that wait for room under a concurrency limit.

Each waits in the queue of one full limit, by priority and then by age. Room wakes only the head of
a queue, which wakes its successor when it leaves. So a start costs the same with any backlog.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence

_Limit: TypeAlias = tuple[str, int]
"""A name and a size, because jobs can give the limit of a label different sizes."""
_Rank: TypeAlias = tuple[int, str]
"""The negated priority, and the id of the run, which sorts by age."""


class WorkflowBacklog:
    """Queues blocked workflows, and calls `wake` for those that may start."""

    def __init__(self, wake: Callable[[str], None]) -> None:
        self._wake = wake
        self._queues: dict[_Limit, list[_Rank]] = {}
        self._positions: dict[str, tuple[_Limit, _Rank]] = {}

    def add(self, run_id: str, priority: int, full: Sequence[_Limit]) -> bool:
        """Let a workflow wait for one of its full limits. Return whether it heads that queue."""
        position = self._positions.get(run_id)
        if position is None or position[0] not in full:
            self.remove(run_id)
            position = self._positions[run_id] = full[0], (-priority, run_id)
            insort(self._queues.setdefault(full[0], []), position[1])
        limit, rank = position
        return self._queues[limit][0] == rank

    def remove(self, run_id: str) -> None:
        """Take a workflow out of its queue, if it is in one, and wake the head."""
        if run_id not in self._positions:
            return
        limit, rank = self._positions.pop(run_id)
        queue = self._queues[limit]
        del queue[bisect_left(queue, rank)]
        if queue:
            self._wake(queue[0][1])
        else:
            del self._queues[limit]

    def wake_heads(self, freed: Container[str]) -> None:
        """Wake the first workflow that waits for each of these limits."""
        heads = (queue[0] for (name, _), queue in self._queues.items() if name in freed)
        for _, run_id in sorted(heads):
            self._wake(run_id)
