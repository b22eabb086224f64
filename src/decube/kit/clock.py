"""Time as a dependency: the machine's clocks, and a clock that tests control.

Code that waits, measures or writes timestamps takes a `Clock`. Durations and deadlines use
`monotonic_s`. `now` and `unix_s` are for times that people and other machines read, and can jump.
Only the coroutines import asyncio, which would delay commands that just read the time.
"""

from __future__ import annotations

import heapq
import itertools
import time
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Protocol

from decube.kit.errors import require

if TYPE_CHECKING:
    import asyncio


class Clock(Protocol):
    """The source of time, injected so that tests can control it."""

    def monotonic_s(self) -> float:
        """Return seconds since an arbitrary epoch; never decreases."""
        ...

    def now(self) -> datetime:
        """Return the wall time, in UTC."""
        ...

    def unix_s(self) -> float:
        """Return the wall time as seconds since 1970."""
        ...

    async def sleep(self, duration_s: float) -> None:
        """Wait; zero or less only lets other tasks run."""
        ...


class SystemClock:
    """The machine's clocks, read without a call of Python code."""

    monotonic_s = staticmethod(time.monotonic)
    now = staticmethod(partial(datetime.now, UTC))  # noqa: TID251 - the one place that reads it
    unix_s = staticmethod(time.time)  # noqa: TID251 - as above

    async def sleep(self, duration_s: float) -> None:
        """Wait; zero or less only lets other tasks run."""
        import asyncio  # noqa: PLC0415

        await asyncio.sleep(max(0.0, duration_s))


class ManualClock:
    """A clock that moves only by `advance`, for tests. It meets the same contract.

    Sleeping tasks wake in the order of their deadlines; with equal deadlines, in the order of their
    calls. Each sees its own deadline as the time, as with a real clock that is never late.
    """

    def __init__(self, now: datetime = datetime(2026, 1, 1, tzinfo=UTC)) -> None:
        self._start = now
        self._elapsed_s = 0.0
        self._arrivals = itertools.count()
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []

    def monotonic_s(self) -> float:
        """Seconds since the creation of the clock."""
        return self._elapsed_s

    def now(self) -> datetime:
        """Return the start time plus all advances."""
        return self._start + timedelta(seconds=self._elapsed_s)

    def unix_s(self) -> float:
        """Return `now` as seconds since 1970."""
        return self.now().timestamp()

    @property
    def sleepers(self) -> int:
        """The number of sleeping tasks. A test waits for them before it advances the clock."""
        return sum(not wake.done() for _, _, wake in self._sleepers)

    async def sleep(self, duration_s: float) -> None:
        """Wait until the clock has advanced by `duration_s`."""
        import asyncio  # noqa: PLC0415

        if duration_s <= 0:
            await asyncio.sleep(0)
            return
        wake: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        deadline_s = self._elapsed_s + duration_s
        heapq.heappush(self._sleepers, (deadline_s, next(self._arrivals), wake))
        await wake

    async def advance(self, duration_s: float) -> None:
        """Advance the time; wake each task at its deadline and let it run."""
        import asyncio  # noqa: PLC0415

        require(duration_s >= 0, "time cannot go back")
        target_s = self._elapsed_s + duration_s
        while self._sleepers and self._sleepers[0][0] <= target_s:
            deadline_s, _, wake = heapq.heappop(self._sleepers)
            self._elapsed_s = deadline_s
            if not wake.done():
                wake.set_result(None)
            await asyncio.sleep(0)
        self._elapsed_s = target_s
        await asyncio.sleep(0)
