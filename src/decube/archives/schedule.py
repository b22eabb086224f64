"""The schedule on which the leader takes snapshots, backups of etcd and backups of applications.

It has no state that must survive: each round reads what exists, does what is due, and returns the
time until the next round. So a new leader begins with a round, and a needless round does no harm.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Closed, DecubeError, NotLeader
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock

JITTER: Final = 0.1
"""Servers that started together must not act together."""
_log = structlog.get_logger("decube.archives")


class LeaderSchedule:
    """Runs rounds while `leads` says that this server is the leader, which it asks every `poll_s`.

    A round that raises `DecubeError` is repeated with the delays of `retry`. Until one succeeds,
    `problem` has the message.
    """

    def __init__(  # noqa: PLR0913 - the rest are named
        self,
        name: str,
        run_round: Callable[[], Awaitable[float]],
        *,
        leads: Callable[[], Awaitable[bool]],
        poll_s: float,
        retry: BackoffPolicy,
        clock: Clock,
    ) -> None:
        self._name, self._run_round, self._leads, self._clock = name, run_round, leads, clock
        self._polls = jittered_delays(poll_s)
        self._retries = Backoff(retry)
        self._due_s = clock.monotonic_s()
        self._requested = asyncio.Event()
        self.problem = ""

    def request_round(self, delay_s: float = 0.0) -> None:
        """Run a round within a delay, or after the current one if that ends later."""
        self._due_s = min(self._due_s, self._clock.monotonic_s() + delay_s)
        self._requested.set()

    async def run(self) -> None:
        """Run until cancelled, or until a round finds that the server stops."""
        self.request_round()  # Also in a restart after a round that ended without a next one.
        while True:
            try:
                delay_s = await self._run_if_due()
            except Closed:
                return
            await self._sleep_until_requested(delay_s)

    async def _run_if_due(self) -> float:
        """Return the time until the schedule must look again."""
        poll_s = self._polls.next_delay_s()
        if not await self._leads():
            self._due_s, self.problem = self._clock.monotonic_s(), ""
            return poll_s
        if self._clock.monotonic_s() >= self._due_s:
            self._due_s = math.inf  # A request during the round sets it.
            delay_s = await self._try_round(poll_s)
            self._due_s = min(self._due_s, self._clock.monotonic_s() + delay_s)
        return min(poll_s, self._due_s - self._clock.monotonic_s())

    async def _try_round(self, poll_s: float) -> float:
        try:
            delay_s = await self._run_round()
        except Closed:
            raise
        except NotLeader as error:
            _log.info("another server runs the schedule", reason=error.message)
            return poll_s
        except DecubeError as error:
            if error.message != self.problem:
                _log.error(f"the {self._name} failed", error=error.message, **error.details)
            self.problem = error.message
            return self._retries.next_delay_s()
        self.problem = ""
        self._retries.reset()
        return delay_s

    async def _sleep_until_requested(self, delay_s: float) -> None:
        self._requested.clear()
        waits = [
            asyncio.ensure_future(self._clock.sleep(delay_s)),
            asyncio.ensure_future(self._requested.wait()),
        ]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(*waits)


def jittered_delays(seconds: float) -> Backoff:
    """Return a source of delays of about this length."""
    return Backoff(BackoffPolicy(initial_s=seconds, max_s=seconds, factor=1.0, jitter=JITTER))
