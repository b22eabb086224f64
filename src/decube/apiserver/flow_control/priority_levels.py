"""Divides the server's concurrency among priority levels, and queues or rejects the excess.

A running request occupies one *seat*. A level owns seats in proportion to its shares, and borrows
idle ones that others may lend. A lender never waits for its own seats, so the total can exceed
`SEATS` until borrowed ones are returned.

Each *flow*, such as a user, has its own queue, and the flows of a level take turns. Upstream
approximates this with a fixed number of queues and shuffle sharding.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from typing import TYPE_CHECKING, Final

from decube.kube.flow_control import CATCH_ALL, default_priority_levels

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.kube.api import PriorityLevelConfigurationSpec

SEATS: Final = 600
"""The sum of kube-apiserver's two limits on requests in flight."""
WAIT_S_MAX: Final = 15.0
LENIENT_WAIT_S_MAX: Final = 1.0
Flow = tuple[str, str]
"""The name of a FlowSchema, and the user or namespace that it distinguishes."""


class PriorityLevel:
    """The limits of one priority level, and its running and waiting requests."""

    def __init__(self) -> None:
        self.nominal_seats = 0
        self.lendable_seats = 0
        self.borrowed_seats_max = math.inf
        self.waiting_max = 0
        self.waiting_per_flow_max = 0
        self.is_exempt = False
        self.is_lenient = False
        """Whether it runs a request that has waited too long, instead of rejecting it."""
        self.executing = 0
        self.waiting = 0
        self.queues: dict[Flow, deque[asyncio.Future[None]]] = {}
        """The flow whose turn is next comes first."""

    def configure(self, spec: PriorityLevelConfigurationSpec, shares_total: int) -> None:
        """Compute the seat and queue limits from a PriorityLevelConfiguration's spec.

        `shares_total` is the sum of all levels' `nominalConcurrencyShares`.
        """
        limited = spec.get("limited", {})
        self.is_exempt = spec.get("type") == "Exempt"
        self.nominal_seats = seats = math.ceil(
            SEATS * _nominal_concurrency_shares(spec) / shares_total
        )
        lendable = (spec.get("exempt") or limited).get("lendablePercent", 0)
        self.lendable_seats = round(seats * lendable / 100)
        borrowing = limited.get("borrowingLimitPercent")
        self.borrowed_seats_max = math.inf if borrowing is None else round(seats * borrowing / 100)
        queuing = limited.get("limitResponse", {}).get("queuing", {})
        self.waiting_max = queuing.get("queues", 0) * queuing.get("queueLengthLimit", 0)
        self.waiting_per_flow_max = queuing.get("handSize", 0) * queuing.get("queueLengthLimit", 0)

    def remove_from_queue(self, flow: Flow, waiter: asyncio.Future[None]) -> None:
        """Remove a request that is waiting for a seat from its flow's queue."""
        self.waiting -= 1
        self.queues[flow].remove(waiter)
        if not self.queues[flow]:
            del self.queues[flow]

    def dispatch_next_queued_request(self) -> None:
        """Dispatch the oldest queued request of the next flow, in round-robin order."""
        flow = next(iter(self.queues))
        queue = self.queues[flow] = self.queues.pop(flow)
        waiter = queue[0]
        self.remove_from_queue(flow, waiter)
        self.executing += 1
        waiter.set_result(None)


class SeatAllocator:
    """Allocates each priority level's seats (concurrency slots), like upstream's `QueueSet`."""

    def __init__(self, clock: Clock) -> None:
        self.levels: dict[str, PriorityLevel] = {}
        self._clock = clock
        self._waiting = 0

    def configure(self, specs: Mapping[str, PriorityLevelConfigurationSpec]) -> None:
        """Replace the priority levels. Requests queued at a removed level run at once."""
        shares_total, defaults = (
            sum(map(_nominal_concurrency_shares, specs.values())),
            default_priority_levels(),
        )
        previous, self.levels = self.levels, {}
        for name, spec in specs.items():
            level = self.levels[name] = previous.pop(name, PriorityLevel())
            level.configure(spec, shares_total or 1)
            # Only limits that an administrator chose may fail requests.
            level.is_lenient = name != CATCH_ALL and spec == defaults.get(name)
        for removed in previous.values():
            while removed.waiting:
                removed.dispatch_next_queued_request()
        self._dispatch_waiting_requests()

    def try_acquire_seat(self, level: PriorityLevel) -> bool:
        """Take a concurrency seat without waiting. Return False if the request must queue."""
        if level.waiting or not self._has_free_or_borrowable_seat(level):
            return False
        level.executing += 1
        return True

    async def wait_for_seat_or_rejection_reason(self, level: PriorityLevel, flow: Flow) -> str:
        """Queue a request for a seat. Return "" once admitted, or else the rejection reason.

        Call only after `try_acquire_seat` has failed.
        """
        if not level.waiting_max:
            return "concurrency-limit"
        is_full = (
            level.waiting >= level.waiting_max
            or len(level.queues.get(flow, ())) >= level.waiting_per_flow_max
        )
        if not is_full and await self._wait_in_queue(level, flow):
            return ""
        if level.is_lenient:
            level.executing += 1
            return ""
        return "queue-full" if is_full else "time-out"

    def release(self, level: PriorityLevel) -> None:
        """Release a request's seat, and dispatch queued requests."""
        level.executing -= 1
        if self._waiting:
            self._dispatch_waiting_requests()

    async def _wait_in_queue(self, level: PriorityLevel, flow: Flow) -> bool:
        """Wait for a seat, and return whether the request got one in time."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        timeout = asyncio.ensure_future(
            self._clock.sleep(LENIENT_WAIT_S_MAX if level.is_lenient else WAIT_S_MAX)
        )
        level.queues.setdefault(flow, deque()).append(waiter)
        level.waiting += 1
        self._waiting += 1
        try:
            await asyncio.wait((waiter, timeout), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            if waiter.done():
                self.release(level)
            raise
        finally:
            timeout.cancel()
            self._waiting -= 1
            if not waiter.done():
                level.remove_from_queue(flow, waiter)
        return waiter.done()

    def _dispatch_waiting_requests(self) -> None:
        for level in self.levels.values():
            while level.waiting and self._has_free_or_borrowable_seat(level):
                level.dispatch_next_queued_request()

    def _has_free_or_borrowable_seat(self, level: PriorityLevel) -> bool:
        borrowed = level.executing - level.nominal_seats
        # As upstream, a level without seats still runs one request at a time.
        if borrowed < 0 or level.is_exempt or not level.executing:
            return True
        return borrowed < level.borrowed_seats_max and self._count_borrowable_seats() > 0

    def _count_borrowable_seats(self) -> int:
        """Return how many idle seats the priority levels can still lend to each other."""
        return sum(
            min(level.lendable_seats, level.nominal_seats - level.executing)
            for level in self.levels.values()
        )


def _nominal_concurrency_shares(spec: PriorityLevelConfigurationSpec) -> int:
    limits = spec.get("exempt") or spec.get("limited", {})
    return max(0, limits.get("nominalConcurrencyShares", 0))
