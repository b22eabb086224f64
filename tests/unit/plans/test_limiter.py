"""One user cannot take all turns of a server's plans."""

from __future__ import annotations

import asyncio

import pytest

from decube.apiserver.plans.limits import PlanLimiter, sandbox_limits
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
    with pytest.raises(StatusError, match="ann has 3 unfinished plans"):
        await plan("ann")
    tasks += [asyncio.create_task(plan(user)) for user in ("bob", "bob", "eve", "ada")]
    await asyncio.sleep(0)
    assert len(limiter) == 9, "the first plan of a tenant is admitted to a full queue"
    with pytest.raises(StatusError, match="this server has 9 unfinished plans"):
        await plan("eve")
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert not len(limiter)


@pytest.mark.parametrize(("server_mib", "plan_mib"), [(512, 256), (2048, 512), (65536, 2048)])
def test_plans_leave_memory_to_a_small_server(server_mib: int, plan_mib: int) -> None:
    """Two plans of any user could take 4 GiB of a server with 2."""
    assert sandbox_limits(server_mib * 2**20).memory_bytes == plan_mib * 2**20
