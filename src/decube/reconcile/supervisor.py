"""Restarts crashed controllers, and reports the health and the metrics of all controllers.

A controller that raises is restarted after a backoff, while the others keep running. Each one
records its reconciliations and failing keys in its `ControllerStatus`.
"""

from __future__ import annotations

import asyncio
import math
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.registry import Collector

from decube.kit.errors import DecubeError, Invalid, NotLeader
from decube.kit.prometheus_text import Histogram
from decube.kit.supervision import run_supervised
from decube.kit.tasks import first_error

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping

    from prometheus_client import Metric

    from decube.kit.clock import Clock

    Start = Callable[["ControllerStatus"], Awaitable[None]]
    """Runs a controller, which reports to the given status."""

_STABLE_S: Final = 10.0
"""How long a restarted controller must run until it counts as recovered."""
_DURATION_BUCKETS_S: Final = (0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0)


class ControllerStatus:
    """The metrics and failures of one controller.

    `failing` maps the keys whose last reconciliation failed unexpectedly to the type of the error.
    An outage, a full store or an admission denial only counts in `errors`. `queue_depth` is None
    for a task without a `ReconcileLoop`.
    """

    def __init__(self) -> None:
        self.errors = 0
        self.restarts = 0
        self.failing: dict[Hashable, str] = {}
        self.crash = ""
        self.started_s = math.inf
        self.queue_depth: Callable[[], int] | None = None
        self.durations = Histogram(_DURATION_BUCKETS_S)

    def record_duration(self, duration_s: float) -> None:
        """Record the duration of a reconciliation, whether it succeeded or not."""
        self.durations.observe(duration_s)

    def record_error(self, key: Hashable, error: BaseException) -> None:
        """Record that reconciling a key failed."""
        self.errors += 1
        if isinstance(error, DecubeError) and not isinstance(error, Invalid):
            self.failing.pop(key, None)
        else:
            self.failing[key] = type(error).__name__

    def record_success(self, key: Hashable) -> None:
        """Record that a key was reconciled, or does not exist any more."""
        self.failing.pop(key, None)


class Supervisor(Collector):
    """Runs the controllers of one server, and is the Prometheus collector of their metrics."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._statuses: dict[str, ControllerStatus] = {}

    async def run(self, controllers: Mapping[str, Start]) -> None:
        """Run controllers until all have returned, or until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for name, start in controllers.items():
                tasks.create_task(self._run_with_restarts(name, start), name=name)

    async def _run_with_restarts(self, name: str, start: Start) -> None:
        status = self._statuses.setdefault(name, ControllerStatus())
        try:
            await run_supervised(_ControllerTask(name, start, status, self._clock), self._clock)
        finally:
            status.crash = ""
            status.failing.clear()
            if status.queue_depth is not None:
                status.queue_depth = lambda: 0

    def problems(self) -> list[str]:
        """Return a message for each controller that crashed or keeps failing to reconcile."""
        problems = []
        for name, status in self._statuses.items():
            if self._has_crashed_recently(status):
                problems.append(f"the controller {name} restarts after {status.crash}")
            elif status.failing:
                key, error = next(iter(status.failing.items()))
                more = f" and {len(status.failing) - 1} more" if len(status.failing) > 1 else ""
                problems.append(
                    f"the controller {name} fails for {_format_queue_key(key)} ({error}){more}"
                )
        return problems

    def _has_crashed_recently(self, status: ControllerStatus) -> bool:
        return bool(status.crash) and self._clock.monotonic_s() < status.started_s + _STABLE_S

    def collect(self) -> Iterator[Metric]:
        """Return the metrics of all controllers that have run in this process."""
        labels = ["controller"]
        errors = CounterMetricFamily(
            "decube_controller_errors", "Failed attempts to reconcile a key", labels=labels
        )
        restarts = CounterMetricFamily(
            "decube_controller_restarts", "Restarts of a controller after an error", labels=labels
        )
        failing = GaugeMetricFamily(
            "decube_controller_failing_keys",
            "Keys whose last reconciliation failed unexpectedly",
            labels=labels,
        )
        for name, status in self._statuses.items():
            errors.add_metric([name], status.errors)
            restarts.add_metric([name], status.restarts)
            failing.add_metric([name], len(status.failing))
        yield from (errors, restarts, failing)
        yield from self._collect_loop_metrics()

    def _collect_loop_metrics(self) -> Iterator[Metric]:
        labels = ["controller"]
        depth = GaugeMetricFamily(
            "decube_controller_queue_depth",
            "Keys that are due and wait for a worker",
            labels=labels,
        )
        reconciles = CounterMetricFamily(
            "decube_controller_reconciles", "Reconciliations, failed ones included", labels=labels
        )
        duration = HistogramMetricFamily(
            "decube_controller_reconcile_duration_seconds",
            "Duration of a reconciliation",
            labels=labels,
        )
        bounds = [*map(str, _DURATION_BUCKETS_S), "+Inf"]
        for name, status in self._statuses.items():
            if status.queue_depth is not None:
                buckets = list(zip(bounds, accumulate(status.durations.counts), strict=True))
                depth.add_metric([name], status.queue_depth())
                reconciles.add_metric([name], sum(status.durations.counts))
                duration.add_metric([name], buckets, status.durations.total)
        yield from (depth, reconciles, duration)


class _ControllerTask:
    """The task of one controller, which records each crash in its status."""

    def __init__(
        self,
        name: str,
        start: Start,
        status: ControllerStatus,
        clock: Clock,
    ) -> None:
        self.name = name
        self._start = start
        self._status = status
        self._clock = clock

    async def run(self) -> None:
        status = self._status
        status.started_s = self._clock.monotonic_s()
        status.failing.clear()
        try:
            await self._start(status)
        except NotLeader:
            return  # the loss of leadership also cancels the other controllers
        except Exception as error:
            status.restarts += 1
            status.crash, status.started_s = _error_type(error), math.inf
            raise


def _error_type(error: BaseException) -> str:
    """Return an error's type for the public health check, without its possibly secret message."""
    return type(first_error(error)).__name__


def _format_queue_key(key: Hashable) -> str:
    if isinstance(key, tuple):
        return "/".join(str(part) for part in key if part)
    return key.decode(errors="replace") if isinstance(key, bytes) else str(key)
