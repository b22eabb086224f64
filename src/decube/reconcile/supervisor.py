"""Runs controllers so that each fails alone, and reports their failures.

A controller that raises is built and started again after a backoff; the others continue. Each
controller records in its `ControllerStatus` which keys it cannot reconcile. Health and metrics
are read from there.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.kit.errors import DecubeError, Invalid, NotLeader
from decube.kit.supervision import run_supervised

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping

    from prometheus_client import Metric

    from decube.kit.clock import Clock

    Start = Callable[["ControllerStatus"], Awaitable[None]]
    """Builds a controller and runs it."""

_STABLE_S: Final = 10.0
"""How long a restarted controller must run until it counts as recovered."""


class ControllerStatus:
    """The failures of one controller.

    `failing` has the keys whose last attempt failed unexpectedly. An outage, a full store or a
    rejection by admission is counted in `errors`, but is not a failure of the controller.
    """

    def __init__(self) -> None:
        self.errors = 0
        self.restarts = 0
        self.failing: dict[Hashable, str] = {}
        self.crash = ""
        self.started_s = math.inf

    def record_error(self, key: Hashable, error: BaseException) -> None:
        """Record that an attempt for a key failed."""
        self.errors += 1
        if isinstance(error, DecubeError) and not isinstance(error, Invalid):
            self.failing.pop(key, None)
        else:
            self.failing[key] = type(error).__name__

    def record_success(self, key: Hashable) -> None:
        """Record that a key was reconciled, or does not exist any more."""
        self.failing.pop(key, None)


class Supervisor(Collector):
    """The controllers of one server, by name. It is a collector of Prometheus metrics."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._statuses: dict[str, ControllerStatus] = {}

    async def run(self, controllers: Mapping[str, Start]) -> None:
        """Run controllers until all have returned, or until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for name, start in controllers.items():
                tasks.create_task(self._supervise(name, start), name=name)

    async def _supervise(self, name: str, start: Start) -> None:
        status = self._statuses.setdefault(name, ControllerStatus())
        try:
            await run_supervised(_Attempts(name, start, status, self._clock), self._clock)
        finally:
            status.crash = ""
            status.failing.clear()

    def problems(self) -> list[str]:
        """Return one message for each controller that crashed or has failing keys."""
        problems = []
        for name, status in self._statuses.items():
            if self._is_crashing(status):
                problems.append(f"the controller {name} restarts after {status.crash}")
            elif status.failing:
                key, error = next(iter(status.failing.items()))
                more = f" and {len(status.failing) - 1} more" if len(status.failing) > 1 else ""
                problems.append(f"the controller {name} fails for {_shown(key)} ({error}){more}")
        return problems

    def _is_crashing(self, status: ControllerStatus) -> bool:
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


class _Attempts:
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
            return  # the term is over, and its end cancels the other controllers
        except Exception as error:
            status.restarts += 1
            status.crash, status.started_s = _first_cause(error), math.inf
            raise


def _first_cause(error: BaseException) -> str:
    """Return the type of an error. Its text could contain data, and health is public."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return type(error).__name__


def _shown(key: Hashable) -> str:
    if isinstance(key, tuple):
        return "/".join(str(part) for part in key if part)
    return key.decode(errors="replace") if isinstance(key, bytes) else str(key)
