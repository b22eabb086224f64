"""The number of objects of each resource, as a metric; on a standby, of its own copy.

A scrape must not wait for a count, and counting a million keys takes a while. So the controller
counts each resource now and then, and spends at most a hundredth of the time on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Gauge

from decube.kit.clock import Clock, SystemClock
from decube.reconcile.loop import ReconcileLoop
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.store.protocol import Store

COUNT_INTERVAL_S = 5.0
PAUSE_PER_COUNT = 100
_SYSTEM_CLOCK = SystemClock()


class ObjectCounts:
    """Counts the keys of each resource. After an error, the gauge keeps its last value."""

    def __init__(
        self,
        store: Store,
        resources: Mapping[str, KeyRange],
        *,
        clock: Clock = _SYSTEM_CLOCK,
        metrics: CollectorRegistry | None = None,
    ) -> None:
        self._store = store
        self._resources = resources
        self._clock = clock
        self._entries = Gauge(
            "decube_catalog_entries_total",
            "Objects in the store by resource, as last counted",
            ("resource",),
            registry=metrics or CollectorRegistry(),
        )
        self._controller = ReconcileLoop("object-counts", self._count, clock=clock)
        for resource in resources:
            self._controller.add(resource)

    async def run(self) -> None:
        """Count until cancelled."""
        await self._controller.run()

    async def _count(self, resource: str) -> float:
        """Count one resource and return the delay before the next count."""
        started_s = self._clock.monotonic_s()
        request = RangeRequest(range=self._resources[resource], count_only=True, serializable=True)
        result = await self._store.range(request)
        self._entries.labels(resource).set(result.count)
        duration_s = self._clock.monotonic_s() - started_s
        return max(COUNT_INTERVAL_S, duration_s * PAUSE_PER_COUNT)
