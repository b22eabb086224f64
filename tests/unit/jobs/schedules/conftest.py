"""Schedules on a store in memory, with a manual clock and runs that only have a name."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.access.users import User
from decube.jobs.schedules.launcher import ScheduleLauncher, ScheduleTimer
from decube.jobs.schedules.service import ScheduleService
from decube.jobs.schedules.types import SCHEDULES, StoredArguments
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, NotFound
from decube.kit.ids import SequentialIds
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.types import Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

    from decube.jobs.definitions.catalog import UnsetSecret
    from decube.jobs.schedules.runs import ScheduledRun
    from decube.kit.errors import DecubeError
    from decube.model.metadata import ResourceVersion
    from decube.objects.objects import Companions
    from decube.store.protocol import Store


ADA: Final = User(name="ada", groups=("ops",), method="token")
BOB: Final = User(name="bob", method="token")


class RunsInMemory:
    """Runs of one job, `backup`. They are queued under the conditions of their companions."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._numbers = itertools.count(1)
        self.queued: list[ScheduledRun] = []
        self.authorized: list[str] = []
        self.users: list[User] = []
        self.ended: set[str] = set()
        self.cancelled: list[str] = []
        self.rejection: DecubeError | None = None
        self.before_queueing: Callable[[], Awaitable[object]] | None = None
        self.after_queueing: Callable[[], object] = lambda: None

    async def authorize(self, name: str, user: User) -> None:
        assert name
        assert user
        self.authorized.append(name)

    async def admit(
        self, user: User, job: str, arguments: Mapping[str, str], kept: StoredArguments
    ) -> StoredArguments:
        assert user
        if job != "backup":
            raise NotFound(f"job {job} not found")
        return StoredArguments({**kept.plain, **arguments})

    def new_id(self) -> Name:
        return Name(f"run-{next(self._numbers)}")

    async def queue(self, user: User, run: ScheduledRun, *, companions: Companions) -> None:
        if self.rejection is not None:
            raise self.rejection
        if self.before_queueing is not None:
            await self.before_queueing()
        write = Txn(compares=companions.compares, success=companions.writes)
        if not (await self._store.txn(write)).succeeded:
            raise Conflict("the schedule has changed")
        self.queued.append(run)
        self.users.append(user)
        self.after_queueing()

    async def unfinished(self, schedule: str, seen: ResourceVersion) -> Sequence[Name]:
        assert seen
        ids = [each.id for each in self.queued if each.schedule == schedule]
        return [run_id for run_id in ids if run_id not in self.ended]

    async def cancel(self, run_id: Name, by: User) -> None:
        assert by
        self.cancelled.append(run_id)
        self.ended.add(run_id)

    async def find_by_key(self, _user: User, _schedule: object, _key: str) -> None:
        return None

    async def unset_secrets(self, _job: str) -> Sequence[UnsetSecret]:
        return ()

    async def stall_reason(self, _run_id: Name) -> str:
        return ""

    async def prepare_failure(self, _user: User, _run: ScheduledRun, _reason: str) -> tuple[()]:
        return ()

    @property
    def times(self) -> list[str]:
        """The scheduled times of the queued runs, without the date."""
        return [each.scheduled_at[11:16] for each in self.queued]


@dataclass
class Scene:
    """The schedules of a store. It is noon."""

    store: Store
    clock: ManualClock = field(
        default_factory=lambda: ManualClock(datetime(2026, 1, 1, 12, tzinfo=UTC))
    )
    leads: bool = True
    timers: int = 0

    def __post_init__(self) -> None:
        unreadable = UnreadableRows()
        self.runs = RunsInMemory(self.store)
        self.objects = Objects(
            self.store, SCHEDULES, unreadable, clock=self.clock, ids=SequentialIds()
        )
        self.launcher = ScheduleLauncher(self.objects, self.runs)
        self.schedules = ScheduleService(self.objects, self.runs, self.launcher, self.clock)

    @asynccontextmanager
    async def timer(self, leads: Callable[[], bool] | None = None) -> AsyncIterator[None]:
        """Run the timer of a server."""
        timer = ScheduleTimer(
            self.store,
            UnreadableRows(),
            self.launcher,
            is_leader=leads or (lambda: self.leads),
            clock=self.clock,
        )
        task = asyncio.create_task(timer.run())
        self.timers += 1
        try:
            yield
        finally:
            self.timers -= 1
            task.cancel()
            await asyncio.wait([task])

    async def advance_to(self, clock_time: str) -> None:
        """Advance to a time of this day, while all timers sleep."""
        target = datetime.fromisoformat(f"2026-01-01T{clock_time}:00+00:00")
        while self.clock.now() < target:
            await wait_until_asleep(self.clock, max(1, self.timers))
            left_s = (target - self.clock.now()).total_seconds()
            await self.clock.advance(min(left_s, 60))

    async def wait_for_runs(self, count: int) -> None:
        """Wait until this number of runs was queued."""
        async with asyncio.timeout(WAIT_S_MAX):
            while len(self.runs.queued) < count:  # noqa: ASYNC110 - another task queues them
                await asyncio.sleep(0)


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    async with embedded() as store:
        yield Scene(store)
