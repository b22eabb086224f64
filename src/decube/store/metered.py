"""A store with metrics of its calls: their number, result and duration.

The REST and gRPC APIs and the background tasks use the store through this one. Clients of the etcd
port are counted there. Dumps are not counted, since snapshots have their own metrics.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import cache
from typing import TYPE_CHECKING

from prometheus_client import Counter, Gauge, Histogram

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.store.wrappers import WRITES, DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from prometheus_client import CollectorRegistry

    from decube.kit.clock import Clock
    from decube.store.protocol import Store, Watch
    from decube.store.types import WatchRequest


_TIMED = (*sorted(WRITES), "range", "lease_status", "leases", "status")
_BUCKETS_S = (0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 2.5)
_OK = "ok"
_SYSTEM_CLOCK = SystemClock()


class MeteredStore(DelegatingStore):
    """A `Store` wrapper that exports the count, result and duration of calls as metrics."""

    def __init__(
        self, store: Store, metrics: CollectorRegistry, *, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        super().__init__(store)
        self._monotonic_s = clock.monotonic_s
        operations = Counter(
            "decube_storage_operations",
            "Calls of the store by the APIs and background tasks, by result",
            ("operation", "result"),
            registry=metrics,
        )
        durations = Histogram(
            "decube_storage_operation_duration_seconds",
            "Duration of successful calls of the store",
            ("operation",),
            buckets=_BUCKETS_S,
            registry=metrics,
        )
        self._counts = cache(operations.labels)
        # A watch has no duration: it stays open until its consumer closes it.
        for name in (*_TIMED, "watch"):
            self._counts(name, _OK)  # exposes the series from the start
        self._timers = {name: durations.labels(name) for name in _TIMED}
        self._watches = Gauge(
            "decube_storage_watches",
            "Open watches of the APIs and background tasks",
            registry=metrics,
        )

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Open a watch; see `Store.watch`."""
        is_open = False
        try:
            async with self._store.watch(request) as batches:
                is_open = True
                self._counts("watch", _OK).inc()
                with self._watches.track_inprogress():
                    yield batches
        except DecubeError as error:
            if not is_open:
                self._counts("watch", error.code).inc()
            raise

    async def close(self) -> None:
        """Close the wrapped store; see `Store.close`."""
        await self._store.close()

    async def _call[Result](
        self, operation: str, call: Callable[[Store], Awaitable[Result]]
    ) -> Result:
        started_s = self._monotonic_s()
        try:
            result = await call(self._store)
        except DecubeError as error:
            self._counts(operation, error.code).inc()
            raise
        self._counts(operation, _OK).inc()
        self._timers[operation].observe(self._monotonic_s() - started_s)
        return result
