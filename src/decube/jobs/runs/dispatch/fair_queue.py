"""The order of pending runs: by priority, then the user who was served least, then by age.

A user's runs with the same priority and constraints share a *lane*, so a full limit or a missing
executor blocks no other runs, and a poll visits each lane at most once, however many runs wait.

Each job with `max_running` has its own lanes, so there can be thousands. Constraints are therefore
grouped by their labels, and those that meet a full limit are *parked* until it may have room.
"""

from __future__ import annotations

import heapq
from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.runs.dispatch.matching import matcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

_USERS_KEPT_MAX: Final = 10_000
type Labels = tuple[tuple[str, str], ...]


class RunConstraints(NamedTuple):
    """The executor labels that a run requires, and the concurrency limits that apply to it.

    Among the runs of one user and priority, those with a lower `rank` come first.
    """

    labels: Labels = ()
    limits: tuple[tuple[str, int], ...] = ()
    rank: int = 0


class QueuePosition(NamedTuple):
    """The constraints, priority and user under which a run is queued."""

    constraints: RunConstraints
    priority: int
    user: str


class FairQueue:
    """A priority queue of run ids that is fair between users (start-time fair queueing)."""

    def __init__(self) -> None:
        self._positions: dict[str, QueuePosition] = {}
        # The lanes of each negated priority and user, and a heap with the turn of each such pair.
        self._lanes: dict[tuple[int, str], dict[RunConstraints, OrderedDict[str, None]]] = {}
        self._turns: list[tuple[int, float, str]] = []
        self._lane_counts: Counter[RunConstraints] = Counter()
        self._unparked: dict[Labels, set[RunConstraints]] = {}
        self._parked_by_limit: dict[str, set[RunConstraints]] = {}
        self._virtual_times: dict[str, float] = {}
        self._floor = 0.0

    def __len__(self) -> int:
        return len(self._positions)

    def add(self, run_id: str, position: QueuePosition, *, is_first: bool = False) -> None:
        """Queue a run. `is_first` puts a retried run ahead of the others in its lane."""
        if run_id in self._positions:
            if self._positions[run_id] == position:
                return
            self.remove(run_id)
        self._positions[run_id] = position
        constraints, priority, user = position
        if (lanes := self._lanes.get((-priority, user))) is None:
            lanes = self._lanes[-priority, user] = {}
            heapq.heappush(self._turns, (-priority, self._virtual_time(user), user))
        if (lane := lanes.get(constraints)) is None:
            lane = lanes[constraints] = OrderedDict()
            self._lane_counts[constraints] += 1
            self._unparked.setdefault(constraints.labels, set()).add(constraints)
        lane[run_id] = None
        if is_first:
            lane.move_to_end(run_id, last=False)

    def remove(self, run_id: str) -> QueuePosition | None:
        """Dequeue a run and return its position, or None if it was not queued."""
        position = self._positions.pop(run_id, None)
        if position is not None:
            constraints, priority, user = position
            lanes = self._lanes[-priority, user]
            del lanes[constraints][run_id]
            if not lanes[constraints]:
                del lanes[constraints]
                self._lane_counts[constraints] -= 1
                if not self._lane_counts[constraints]:
                    del self._lane_counts[constraints]
                    self._discard_unparked(constraints)
        return position

    def unparked(self) -> list[list[RunConstraints]]:
        """Return the distinct constraints that are not parked, in groups with equal labels."""
        return list(map(list, self._unparked.values()))

    def park(self, constraints: RunConstraints, full_limit: str) -> None:
        """Skip the runs with these constraints until `unpark` is called for the limit."""
        self._discard_unparked(constraints)
        self._parked_by_limit.setdefault(full_limit, set()).add(constraints)

    def unpark(self, limit: str) -> None:
        """Consider the runs that wait for a limit again. Call it whenever that may have room."""
        for constraints in self._parked_by_limit.pop(limit, ()):
            if constraints in self._lane_counts:
                self._unparked.setdefault(constraints.labels, set()).add(constraints)

    def take(
        self, labels: Mapping[str, str], count: int, has_room: Callable[[RunConstraints], bool]
    ) -> Iterator[tuple[str, QueuePosition]]:
        """Dequeue and yield up to `count` runs that an executor with these labels can take.

        `has_room` is called before each run, to check its concurrency limits.
        """
        servable: set[RunConstraints] = set()
        for required in filter(matcher(labels), self._unparked):
            servable |= self._unparked[required]
        # For each priority and user, a heap with the first run of each servable lane.
        heads_of: dict[tuple[int, str], list[tuple[int, str, RunConstraints]]] = {}
        passed: list[tuple[int, float, str]] = []  # the turns without any, set aside until the end
        try:
            while count > 0 and servable and (turn := self._next_turn()):
                priority, virtual_time, user = turn
                lanes = self._lanes[priority, user]
                if (heads := heads_of.get((priority, user))) is None:
                    heads = heads_of[priority, user] = [
                        (constraints.rank, next(iter(lanes[constraints])), constraints)
                        for constraints in lanes.keys() & servable
                    ]
                    heapq.heapify(heads)
                if not heads:
                    passed.append(heapq.heappop(self._turns))
                    continue
                _, run_id, constraints = heapq.heappop(heads)
                if not has_room(constraints):
                    servable.discard(constraints)
                    continue
                position = self._positions[run_id]
                self.remove(run_id)
                if lane := lanes.get(constraints):
                    heapq.heappush(heads, (constraints.rank, next(iter(lane)), constraints))
                self._floor = max(self._floor, virtual_time)
                self._virtual_times[user] = virtual_time + 1
                count -= 1
                yield run_id, position
        finally:
            for turn in passed:
                heapq.heappush(self._turns, turn)
        self._prune_virtual_times()

    def _discard_unparked(self, constraints: RunConstraints) -> None:
        if group := self._unparked.get(constraints.labels):
            group.discard(constraints)
            if not group:
                del self._unparked[constraints.labels]

    def _next_turn(self) -> tuple[int, float, str] | None:
        """Return the negated priority, fair-queueing time and user that are served next."""
        while self._turns:
            priority, virtual_time, user = self._turns[0]
            if not self._lanes[priority, user]:
                heapq.heappop(self._turns)
                del self._lanes[priority, user]
            elif (current := self._virtual_time(user)) > virtual_time:
                heapq.heapreplace(self._turns, (priority, current, user))
            else:
                return self._turns[0]
        return None

    def _virtual_time(self, user: str) -> float:
        """Return a user's fair-queueing time: the runs served so far, at least a global minimum."""
        return max(self._virtual_times.get(user, 0.0), self._floor)

    def _prune_virtual_times(self) -> None:
        """Drop the per-user counters that no longer affect the order."""
        if len(self._virtual_times) > _USERS_KEPT_MAX:
            above = {
                user: virtual_time
                for user, virtual_time in self._virtual_times.items()
                if virtual_time > self._floor
            }
            self._virtual_times = above
