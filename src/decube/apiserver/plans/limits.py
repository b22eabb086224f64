"""Limits the number of plans on one server, and measures them."""

from __future__ import annotations

import asyncio
from collections import Counter as Tally
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from prometheus_client import Counter, Gauge, Histogram

from decube.kube.errors import StatusError
from decube.plans.types import SandboxLimits

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from prometheus_client import CollectorRegistry

RUNNING_MAX: Final = 2
ADMITTED_MAX: Final = 8
"""Those that run or wait."""
ADMITTED_PER_USER_MAX: Final = 3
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
    """Runs a few plans at a time, and only one of each user, so that nobody can take all turns."""

    def __init__(self) -> None:
        self._running = asyncio.Semaphore(RUNNING_MAX)
        self._admitted: Tally[str] = Tally()
        self._turns: dict[str, asyncio.Lock] = {}

    def __len__(self) -> int:
        """Return the number of plans that run or wait."""
        return self._admitted.total()

    @asynccontextmanager
    async def turn(self, user: str) -> AsyncIterator[None]:
        """Wait until a user's plan may run. Raises `StatusError`."""
        if self._admitted[user] >= ADMITTED_PER_USER_MAX:
            raise _too_many(f"you have {ADMITTED_PER_USER_MAX} unfinished plans")
        if len(self) >= ADMITTED_MAX:
            raise _too_many(f"this server has {ADMITTED_MAX} unfinished plans")
        self._admitted[user] += 1
        own_turn = self._turns.setdefault(user, asyncio.Lock())
        try:
            async with asyncio.timeout(WAIT_S_MAX) as waiting, own_turn, self._running:
                waiting.reschedule(None)
                yield
        except TimeoutError as error:
            if not waiting.expired():
                raise
            raise _too_many(f"other plans kept this one waiting for {WAIT_S_MAX} s") from error
        finally:
            self._admitted[user] -= 1
            if not self._admitted[user]:
                del self._admitted[user], self._turns[user]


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
