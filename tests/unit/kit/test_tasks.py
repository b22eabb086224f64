from __future__ import annotations

import asyncio

import pytest

from decube.kit.tasks import (
    cancel_and_wait,
    cooperative_batches,
    for_each_concurrently,
    map_in_batches,
    wait_at_most,
    wait_for_any,
)


async def test_other_tasks_run_between_the_portions() -> None:
    """After a start with 50,000 pods, requests waited for two seconds."""
    order: list[object] = []

    async def other() -> None:
        for _ in range(2):
            order.append("other")
            await asyncio.sleep(0)

    running = asyncio.create_task(other())
    async for portion in cooperative_batches(iter(range(5)), 2):
        order += [portion]
    await running
    assert order == [[0, 1], "other", [2, 3], "other", [4]]


async def test_cancelled_tasks_have_ended_when_the_wait_returns() -> None:
    tasks = [asyncio.create_task(asyncio.Event().wait()) for _ in range(2)]
    await cancel_and_wait(*tasks)
    assert all(task.cancelled() for task in tasks)


async def test_bounded_wait_returns_normally_at_its_timeout() -> None:
    never: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    await wait_at_most(never, 0)
    assert never.cancelled()


async def test_wait_for_any_cancels_the_others() -> None:
    never: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    await wait_for_any(never, asyncio.sleep(0))
    assert never.cancelled()


async def test_concurrent_calls_start_in_order_within_their_limit_until_one_fails() -> None:
    started, running = [], set()

    async def call(number: int) -> None:
        started.append(number)
        running.add(number)
        try:
            if number == 4:
                assert running == {1, 3, 4}
                raise KeyError(number)
            if number % 2:
                await asyncio.Event().wait()
        finally:
            running.remove(number)

    with pytest.raises(KeyError):
        await for_each_concurrently(range(9), call, at_once=3)
    assert (started, running) == ([0, 1, 2, 3, 4], set())


async def test_a_batch_ends_before_its_results_and_errors_are_yielded_in_order() -> None:
    ended = []

    async def invert(turns: int) -> float:
        for _ in range(turns):
            await asyncio.sleep(0)
        ended.append(turns)
        return 1 / turns

    calls = map_in_batches([9, 0, 1], invert, at_once=2)
    seen = [(turns, bool(call.exception()), [*ended]) async for turns, call in calls]
    assert seen == [(9, False, [0, 9]), (0, True, [0, 9]), (1, False, [0, 9, 1])]
