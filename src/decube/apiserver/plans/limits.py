"""Limits the number of plans on one server, and measures them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from prometheus_client import Counter, Gauge, Histogram

from decube.apiserver.http.limits import SharedTurns
from decube.kube.errors import StatusError
from decube.plans.types import SandboxLimits

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from prometheus_client import CollectorRegistry

RUNNING_MAX: Final = 2
ADMITTED_MAX: Final = 8
"""Those that run or wait."""
FIRST_PLANS_ADMITTED_MAX: Final = 32
"""The same limit for a tenant that has no other plan, which keeps room for each team."""
ADMITTED_PER_TENANT_MAX: Final = 3
WAIT_S_MAX: Final = 60
_RETRY_AFTER_S: Final = 5
_BUCKETS_S: Final = (0.5, 1, 2, 4, 8, 15, 30, 60, 120, 300)
_MEMORY_BYTES_MIN: Final = 256 * 1024**2


def sandbox_limits(server_memory_bytes: int | None) -> SandboxLimits:
    """Return the limits of one plan. Those that run together leave half of a server's memory."""
    limits = SandboxLimits()
    if server_memory_bytes is None:
        return limits
    share = max(_MEMORY_BYTES_MIN, server_memory_bytes // (2 * RUNNING_MAX))
    return SandboxLimits(memory_bytes=min(limits.memory_bytes, share))


class PlanLimiter:
    """Runs a few plans at a time, and only one of each tenant, so that nobody takes all turns."""

    def __init__(self) -> None:
        self._turns = SharedTurns(RUNNING_MAX, per_tenant_max=1)

    def __len__(self) -> int:
        """Return the number of plans that run or wait."""
        return self._turns.unfinished.total()

    @asynccontextmanager
    async def turn(self, tenant: str) -> AsyncIterator[None]:
        """Wait until a tenant's plan may run. Raises `StatusError`."""
        unfinished = self._turns.unfinished[tenant]
        if unfinished >= ADMITTED_PER_TENANT_MAX:
            raise _too_many(f"{tenant} has {unfinished} unfinished plans")
        if len(self) >= (ADMITTED_MAX if unfinished else FIRST_PLANS_ADMITTED_MAX):
            raise _too_many(f"this server has {len(self)} unfinished plans")
        try:
            async with asyncio.timeout(WAIT_S_MAX) as waiting, self._turns.turn(tenant):
                waiting.reschedule(None)
                yield
        except TimeoutError as error:
            if not waiting.expired():
                raise
            raise _too_many(f"other plans kept this one waiting for {WAIT_S_MAX} s") from error


def _too_many(reason: str) -> StatusError:
    message = f"{reason}: try again later"
    return StatusError("TooManyRequests", message, retryAfterSeconds=_RETRY_AFTER_S)


class PlanMetrics:
    """The Prometheus metrics of plans."""

    def __init__(self, registry: CollectorRegistry, limiter: PlanLimiter) -> None:
        self.results = Counter(
            "decube_change_plans",
            "Requests of `decube plan`, by result: done, rejected, failed or abandoned",
            ("result",),
            registry=registry,
        )
        self.durations = Histogram(
            "decube_change_plan_duration_seconds",
            "Time for which a plan had its turn",
            buckets=_BUCKETS_S,
            registry=registry,
        )
        unfinished = Gauge(
            "decube_change_plans_unfinished", "Plans that run or wait", registry=registry
        )
        unfinished.set_function(lambda: len(limiter))
