"""The pods that wait for a node: the most important first, then the oldest.

A pod that fits nowhere is parked until the cluster changes in its favour, and then waits for at
least its backoff time.

    add -> ready -> take -> bound
             ^        |
             |        v
         backoff <- parked
"""

from __future__ import annotations

import heapq
import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.scheduler.pod_info import Demand
    from decube.store.types import KeyValue

_BACKOFF_S: Final = 1.0
_BACKOFF_S_MAX: Final = 10.0
_PARKED_S_MAX: Final = 300.0


@dataclass(slots=True, eq=False)
class Waiting:
    """A pod without a node. `row` is its last known version, `message` why it waits."""

    place: ObjectKey
    uid: str
    demand: Demand
    row: KeyValue
    created: str = ""
    attempts: int = 0
    message: str = ""
    not_before_s: float = 0.0


class Queue:
    """All waiting pods. `take` removes them; afterwards they are parked, retried, or bound."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._pods: dict[ObjectKey, Waiting] = {}
        self._ready: list[tuple[int, str, int, Waiting]] = []
        self._later: list[tuple[float, int, Waiting]] = []
        self._parked: dict[ObjectKey, Waiting] = {}
        self._arrivals = itertools.count()
        self._woken_s = clock.monotonic_s()

    def add(self, pod: Waiting) -> None:
        """Add a pod, or note its new version. It moves only if it demands something else."""
        known = self._pods.get(pod.place)
        if known is not None and known.uid == pod.uid and known.demand is pod.demand:
            known.row = pod.row
            return
        self.remove(pod.place)
        self._pods[pod.place] = pod
        self._push(pod)

    def remove(self, place: ObjectKey) -> None:
        """Forget a pod."""
        self._pods.pop(place, None)
        self._parked.pop(place, None)

    def _push(self, pod: Waiting) -> None:
        order = (-pod.demand.spec.priority, pod.created, next(self._arrivals))
        heapq.heappush(self._ready, (*order, pod))

    def is_known(self, pod: Waiting) -> bool:
        """Return whether a pod still waits."""
        return self._pods.get(pod.place) is pod

    def take(self, number: int) -> list[Waiting]:
        """Return the next pods. They stay known until they are removed."""
        now = self._clock.monotonic_s()
        if now - self._woken_s >= _PARKED_S_MAX:
            self.wake()
        while self._later and self._later[0][0] <= now:
            pod = heapq.heappop(self._later)[2]
            if self.is_known(pod):
                self._push(pod)
        found: list[Waiting] = []
        while self._ready and len(found) < number:
            pod = heapq.heappop(self._ready)[3]
            if self.is_known(pod):
                found.append(pod)
        return found

    def take_group(self, namespace: str, group: str) -> list[Waiting]:
        """Return all waiting pods of a group, whatever they wait for."""
        found = [
            pod
            for pod in self._pods.values()
            if pod.demand.group == group and pod.demand.namespace == namespace
        ]
        for pod in found:
            self._parked.pop(pod.place, None)
        return found

    def retry(self, pod: Waiting) -> None:
        """Let a pod wait for its backoff time."""
        if self.is_known(pod):
            self._delay(pod)
            heapq.heappush(self._later, (pod.not_before_s, next(self._arrivals), pod))

    def park(self, pod: Waiting) -> None:
        """Let a pod wait until `wake`."""
        if self.is_known(pod):
            self._delay(pod)
            self._parked[pod.place] = pod

    def _delay(self, pod: Waiting) -> None:
        backoff_s = min(_BACKOFF_S * 2.0**pod.attempts, _BACKOFF_S_MAX)
        pod.attempts += 1
        pod.not_before_s = self._clock.monotonic_s() + backoff_s

    def wake(self, *, only_dependent: bool = False) -> None:
        """Try parked pods again, or only those for which other pods matter."""
        if not only_dependent:
            self._woken_s = self._clock.monotonic_s()
        for pod in list(self._parked.values()):
            if pod.demand.depends_on_pods or pod.demand.group or not only_dependent:
                del self._parked[pod.place]
                heapq.heappush(self._later, (pod.not_before_s, next(self._arrivals), pod))

    def next_s(self) -> float:
        """Return the seconds until there is something to take."""
        if self._ready:
            return 0.0
        now = self._clock.monotonic_s()
        ends = self._woken_s + _PARKED_S_MAX if self._parked else now + _PARKED_S_MAX
        return max(0.0, min(ends, self._later[0][0] if self._later else ends) - now)
