"""Keeps what a reconciliation has decoded for the next one of the same object.

A rolling update reconciles its workload several times for each pod. With the summaries of the
previous reconciliation, each one decodes only the pods that have changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any, Final

from decube.objects.cache_storage import Entry

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.metadata import ObjectKey

type Summaries = dict[Hashable, dict[Entry[Any], Any]]
"""By the function that computed them. A cache entry stands for one version of an object."""

SUMMARIES_MIN: Final = 10
SUMMARIES_MAX: Final = 300_000
"""30 DaemonSets on 5,000 nodes, which a new node reconciles one after another."""
IDLE_S: Final = 60.0


class SummaryCache:
    """Caches summaries (fields extracted from pods or nodes) between reconciliations."""

    def __init__(self) -> None:
        self._summaries: dict[ObjectKey, Summaries] = {}
        self._count = 0
        self._idle_keys: set[ObjectKey] = set()
        self._has_summaries = asyncio.Event()

    def pop(self, key: ObjectKey) -> Summaries:
        """Remove and return the summaries that an object's previous reconciliation cached."""
        summaries = self._summaries.pop(key, {})
        self._count -= _count_summaries(summaries)
        self._idle_keys.discard(key)
        return summaries

    def put(self, key: ObjectKey, summaries: Summaries) -> None:
        """Cache an object's summaries after `pop`, unless they are few. Evicts the oldest keys."""
        if (count := _count_summaries(summaries)) < SUMMARIES_MIN:
            return
        while self._summaries and self._count + count > SUMMARIES_MAX:
            self.pop(next(iter(self._summaries)))
        self._summaries[key] = summaries
        self._count += count
        self._has_summaries.set()

    async def run_idle_eviction_loop(self, clock: Clock) -> None:
        """Drop the summaries of objects that have not been reconciled for `IDLE_S` or longer."""
        while True:
            await self._has_summaries.wait()
            self._idle_keys = set(self._summaries)
            await clock.sleep(IDLE_S)
            for key in list(self._idle_keys):
                self.pop(key)
            if not self._summaries:
                self._has_summaries.clear()


def _count_summaries(summaries: Summaries) -> int:
    return sum(map(len, summaries.values()))
