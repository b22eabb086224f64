"""The queue of pending pods: highest priority first, then oldest first.

It has the three parts of kube-scheduler's `PriorityQueue`. An unschedulable pod waits until a
cluster event may have made it schedulable, and then for the rest of its backoff.

    add -> active -> pop -> bound
             ^        |
             |        v
         backoff <- unschedulable

An idle scheduler cuts the backoff short, like `SchedulerPopFromBackoffQ`. It shares its thread with
the API, so these early retries take a limited share of the time, and less while they keep failing.
"""

from __future__ import annotations

import heapq
import itertools
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.metadata import Object, ObjectKey
    from decube.scheduler.pod_info import PodInfo
    from decube.store.types import KeyValue

_INITIAL_BACKOFF_S: Final = 1.0
_BACKOFF_S_MAX: Final = 10.0
_DOUBLINGS_MAX: Final = 7
_ROUND_S_MIN: Final = 0.001
_PAUSE_TO_ROUND: Final = 5
_UNSCHEDULABLE_S_MAX: Final = 300.0


@dataclass(slots=True, eq=False)
class QueuedPod:
    """A pending pod with its queue state, like `QueuedPodInfo`."""

    key: ObjectKey
    uid: str
    info: PodInfo
    row: KeyValue
    """The latest stored version of the pod."""
    creation_timestamp: str = ""
    start_time: str = ""
    """Its `start_time` as an `AssignedPod`, once it is bound."""
    attempts: int = 0
    message: str = ""
    """The message last written to its `PodScheduled` condition."""
    backoff_until_s: float = 0.0
    may_retry_early: bool = False
    preemption_start_row: int = 0
    """The node at which an unfinished search for preemption victims continues, or 0."""
    preemption_capacity_version: int = 0
    """The cache's `free_capacity_generation` when that search began."""
    may_be_bound: bool = False
    """Whether a binding has failed that may still have been stored. The pod keeps its devices."""
    extended_claim_status: Object | None = None
    """The `status.extendedResourceClaimStatus` to store with its binding."""


class _PopFromBackoffQueueRateLimiter:
    """Limits how often an idle scheduler retries pods before their backoff has ended.

    The pause between two rounds of retries is a multiple of the last round's duration.
    """

    def __init__(self) -> None:
        self.has_pods = False
        self.futile_rounds = 0
        """Since a new pod was unschedulable, or such a pod left the queue."""
        self._started_s: float | None = None
        self._ended_s = -math.inf
        self._pause_s = 0.0

    @property
    def next_retry_round_time_s(self) -> float:
        if not self.has_pods:
            return math.inf
        return self._ended_s + _exponential_backoff_s(self._pause_s, self.futile_rounds)

    def start_retry_round(self, now: float) -> None:
        self.has_pods, self._started_s = False, now
        self.futile_rounds += 1

    def end_retry_round(self, now: float) -> None:
        if self._started_s is not None:
            self._pause_s = _PAUSE_TO_ROUND * max(now - self._started_s, _ROUND_S_MIN)
            self._started_s, self._ended_s = None, now


class SchedulingQueue:
    """The pods that wait to be scheduled: active, backing off, unschedulable or in progress."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._pods: dict[ObjectKey, QueuedPod] = {}
        # The heaps may hold pods that were removed or replaced. These are skipped when popped.
        self._active: list[tuple[int, str, int, QueuedPod]] = []
        self._backoff: list[tuple[float, int, QueuedPod]] = []
        self._unschedulable: dict[ObjectKey, QueuedPod] = {}
        self._sequence = itertools.count()
        self._early_retries = _PopFromBackoffQueueRateLimiter()
        self._flushed_s = clock.monotonic_s()

    def __len__(self) -> int:
        """Return the number of pending pods."""
        return len(self._pods)

    def add(self, pod: QueuedPod) -> None:
        """Add a pending pod to the active queue, or update it if it is already queued.

        An updated pod moves to the active queue only if its scheduling constraints changed.
        """
        old = self._pods.get(pod.key)
        if old is not None and old.uid == pod.uid and old.info is pod.info:
            old.row, old.start_time = pod.row, pod.start_time
            return
        pod.may_be_bound = old is not None and old.uid == pod.uid and old.may_be_bound
        self.remove(pod.key)
        self._pods[pod.key] = pod
        self._push_to_active_queue(pod)

    def remove(self, key: ObjectKey) -> None:
        """Remove a pod from the queue, if it is there."""
        if (pod := self._pods.pop(key, None)) is not None and pod.attempts:
            self._early_retries.futile_rounds = 0
        self._unschedulable.pop(key, None)

    def is_queued_and_unchanged(self, pod: QueuedPod) -> bool:
        """Return whether a pod is still in the queue, and was not replaced by an update."""
        return self._pods.get(pod.key) is pod

    def is_backing_off(self, pod: QueuedPod) -> bool:
        """Return whether a pod's scheduling backoff has not expired yet."""
        return self._clock.monotonic_s() < pod.backoff_until_s

    def pop(self, count: int) -> list[QueuedPod]:
        """Return up to `count` pods from the head of the active queue."""
        now = self._clock.monotonic_s()
        if now - self._flushed_s >= _UNSCHEDULABLE_S_MAX:
            self.requeue_unschedulable()
        while self._backoff and self._backoff[0][0] <= now:
            pod = heapq.heappop(self._backoff)[-1]
            if self.is_queued_and_unchanged(pod):
                self._push_to_active_queue(pod)
        if not self._active:
            self._early_retries.end_retry_round(now)
            if now >= self._early_retries.next_retry_round_time_s:
                self._early_retries.start_retry_round(now)
                self._move_backoff_pods_to_active_queue()
        pods: list[QueuedPod] = []
        while self._active and len(pods) < count:
            pod = heapq.heappop(self._active)[-1]
            if self.is_queued_and_unchanged(pod):
                pods.append(pod)
        return pods

    def pop_pod_group_members(self, namespace: str, group: str) -> list[QueuedPod]:
        """Return all pending pods of a pod group, even if they are backing off or unschedulable."""
        pods = [
            pod
            for pod in self._pods.values()
            if pod.info.pod_group_name == group and pod.info.namespace == namespace
        ]
        for pod in pods:
            self._unschedulable.pop(pod.key, None)
        return pods

    def requeue_with_backoff(self, pod: QueuedPod) -> None:
        """Requeue a pod whose scheduling failed, to be tried again after its backoff."""
        if self.is_queued_and_unchanged(pod):
            pod.may_retry_early = False
            self._start_pod_backoff(pod)
            self._push_to_backoff_queue(pod)

    def add_unschedulable(self, pod: QueuedPod, *, may_retry_early: bool = False) -> None:
        """Keep a pod that fits on no node out of the active queue, until it is requeued."""
        if self.is_queued_and_unchanged(pod):
            if not pod.attempts:
                self._early_retries.futile_rounds = 0
            # A failed early retry leaves the backoff as it is.
            if not may_retry_early or not self.is_backing_off(pod):
                self._start_pod_backoff(pod)
            pod.may_retry_early = may_retry_early
            self._unschedulable[pod.key] = pod

    def requeue_unschedulable(self, *, only_pod_dependent: bool = False) -> None:
        """Move unschedulable pods to the backoff queue, like `MoveAllToActiveOrBackoffQueue`.

        With `only_pod_dependent`, move only pods that the binding of another pod can help.
        """
        if not only_pod_dependent:
            self._flushed_s = self._clock.monotonic_s()
        for pod in list(self._unschedulable.values()):
            if (
                pod.info.has_hard_affinity_or_spread
                or pod.info.pod_group_name
                or not only_pod_dependent
            ):
                del self._unschedulable[pod.key]
                self._push_to_backoff_queue(pod)

    def seconds_until_next_attempt(self) -> float:
        """Return the seconds until a queued pod is ready for its next scheduling attempt."""
        if self._active:
            return 0.0
        now = self._clock.monotonic_s()
        due = (self._flushed_s if self._unschedulable else now) + _UNSCHEDULABLE_S_MAX
        if self._backoff:
            due = min(due, self._backoff[0][0], self._early_retries.next_retry_round_time_s)
        return max(0.0, due - now)

    def _move_backoff_pods_to_active_queue(self) -> None:
        """Activate all pods that may skip their backoff at once, so that priority orders them."""
        waiting = [
            entry for entry in sorted(self._backoff) if self.is_queued_and_unchanged(entry[-1])
        ]
        # A gang waits for its backoff, and could not preempt the pods that overtake it.
        gangs = (pod.info.priority for *_, pod in waiting if pod.info.pod_group_name)
        gang_priority = max(gangs, default=-math.inf)
        self._backoff = []  # A sorted list is a heap.
        for entry in waiting:
            if (pod := entry[-1]).may_retry_early and pod.info.priority > gang_priority:
                self._push_to_active_queue(pod)
            else:
                self._backoff.append(entry)
        if not self._active:
            self._early_retries.end_retry_round(self._clock.monotonic_s())

    def _push_to_active_queue(self, pod: QueuedPod) -> None:
        order = (-pod.info.priority, pod.creation_timestamp, next(self._sequence))
        heapq.heappush(self._active, (*order, pod))

    def _push_to_backoff_queue(self, pod: QueuedPod) -> None:
        heapq.heappush(self._backoff, (pod.backoff_until_s, next(self._sequence), pod))
        self._early_retries.has_pods |= pod.may_retry_early

    def _start_pod_backoff(self, pod: QueuedPod) -> None:
        backoff_s = min(_exponential_backoff_s(_INITIAL_BACKOFF_S, pod.attempts), _BACKOFF_S_MAX)
        pod.attempts += 1
        pod.backoff_until_s = self._clock.monotonic_s() + backoff_s


def _exponential_backoff_s(delay_s: float, times: int) -> float:
    return delay_s * 2.0 ** min(times, _DOUBLINGS_MAX)
