"""The schedule that snapshots, backups of etcd and backups of applications share."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

from decube.archives.schedule import LeaderSchedule
from decube.kit.backoff import BackoffPolicy
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

INTERVAL_S = 100.0


class Server:
    def __init__(self) -> None:
        self.clock, self.is_leader, self.rounds = ManualClock(), True, 0
        self.during_round: Callable[[], None] = lambda: None
        retry = BackoffPolicy(initial_s=5, max_s=5, jitter=0)
        self.schedule = LeaderSchedule(
            "backups", self._run_round, leads=self._leads, poll_s=2, retry=retry, clock=self.clock
        )

    async def _leads(self) -> bool:
        return self.is_leader

    async def _run_round(self) -> float:
        self.rounds += 1
        self.during_round()
        return INTERVAL_S

    async def rounds_after(self, seconds: int) -> int:
        for _ in range(seconds):
            await self.clock.advance(1)
            for _ in range(10):
                await asyncio.sleep(0)
        return self.rounds


@asynccontextmanager
async def running() -> AsyncIterator[Server]:
    server = Server()
    task = asyncio.create_task(server.schedule.run())
    yield server
    await cancel_and_wait(task)


async def test_only_the_leader_runs_rounds_and_a_new_one_begins_at_once() -> None:
    async with running() as server:
        assert await server.rounds_after(150) == 2
        server.is_leader = False
        assert await server.rounds_after(5) == 2
        server.is_leader = True
        assert await server.rounds_after(3) == 3


async def test_a_failure_is_a_problem_until_its_repetition_succeeds() -> None:
    def fail() -> None:
        raise Unavailable("the bucket is gone")

    async with running() as server:
        server.during_round = fail
        assert await server.rounds_after(9) == 2
        assert server.schedule.problem == "the bucket is gone"
        server.during_round = lambda: None
        assert await server.rounds_after(50) == 3
        assert server.schedule.problem == ""


async def test_a_request_during_a_round_is_not_lost() -> None:
    async with running() as server:
        server.during_round = lambda: server.schedule.request_round(10)
        assert await server.rounds_after(15) == 2


async def test_a_restart_after_an_unexpected_error_begins_with_a_round() -> None:
    def fail() -> None:
        raise OSError("an error that no round expects")

    server = Server()
    server.during_round = fail
    with pytest.raises(OSError, match="no round expects"):
        await server.schedule.run()
    server.during_round = lambda: None
    restarted = asyncio.create_task(server.schedule.run())
    assert await server.rounds_after(3) == 2
    await cancel_and_wait(restarted)
