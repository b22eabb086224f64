"""One user cannot take all turns of a server's plans."""

from __future__ import annotations

import asyncio

import pytest

from decube.apiserver.plans.limits import PlanLimiter
from decube.kube.errors import StatusError


async def test_a_user_runs_one_plan_and_queues_two() -> None:
    limiter, running = PlanLimiter(), list[str]()

    async def plan(user: str) -> None:
        async with limiter.turn(user):
            running.append(user)
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(plan(user)) for user in ("ann", "ann", "ann", "bob", "eve")]
    await asyncio.sleep(0)
    assert running == ["ann", "bob"]
    with pytest.raises(StatusError, match="you have 3 unfinished plans"):
        await plan("ann")
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert not len(limiter)
