"""Starts runs at their times, on the leader.

Each schedule waits in one queue until its next time, or until it changes. Nothing is lost between
two leaders: what is due follows from the stored schedules.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.parts.jobs.schedules.due import due_time, is_ahead, next_times
from decube.parts.jobs.schedules.types import SCHEDULES
from decube.reconcile.leader import LeaderController

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock
    from decube.objects.cache_entries import Entry
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.schedules.starting import Starter
    from decube.parts.jobs.schedules.types import Schedule
    from decube.store.protocol import Store

SLEEP_S_MAX: Final = 600.0
"""The wall clock can be set while a schedule waits."""
CONFLICT_S: Final = 1.0
KEPT_AFTER_LAST_RUN: Final = timedelta(days=7)
"""How long a schedule with one date remains after it."""
_WORKERS: Final = 8

_SYSTEM_CLOCK: Final = SystemClock()


class ScheduleTimer:
    """Runs the schedules of a store while this server leads."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        starter: Starter,
        *,
        is_leader: Callable[[], bool],
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._starter = starter
        self._clock = clock
        decode = Codec(SCHEDULES, unreadable).decode
        self._controller = LeaderController(
            name="schedules",
            open_cache=lambda: Cache(store, SCHEDULES.scope(), view=decode, clock=clock),
            reconcile=self._reconcile,
            is_leader=is_leader,
            workers=_WORKERS,
            clock=clock,
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.run()

    async def _reconcile(self, entry: Entry[Schedule]) -> float | None:
        """Start the run that is due; return the seconds until the next time."""
        schedule, now = entry.view, self._clock.now()
        try:
            if await self._has_decided(schedule, now):
                return None  # this changed the schedule, which is reconciled again
        except Conflict:
            return CONFLICT_S  # the schedule has changed, and its new version comes soon
        if upcoming := next_times(schedule, now, 1):
            return _seconds_until(upcoming[0], now)
        if not schedule.spec.at or schedule.spec.paused:
            return None
        end = datetime.fromisoformat(schedule.spec.at) + KEPT_AFTER_LAST_RUN
        if now < end:
            return _seconds_until(end, now)
        await self._starter.remove(schedule)
        return None

    async def _has_decided(self, schedule: Schedule, now: datetime) -> bool:
        """Start the run that is due. Return whether there was something to decide."""
        if is_ahead(schedule, now):
            await self._starter.decide_again(schedule, now)
        elif (time := due_time(schedule, now)) is not None:
            await self._starter.start_scheduled(schedule, time, now)
        else:
            return False
        return True


def _seconds_until(moment: datetime, now: datetime) -> float:
    return min((moment - now).total_seconds(), SLEEP_S_MAX)
