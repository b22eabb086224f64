from __future__ import annotations

import asyncio

import pytest
from tests.support.waiting import WAIT_S_MAX, wait_until_asleep

from decube.kit.clock import ManualClock
from decube.reconcile.queue import WorkQueue


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def queue(clock: ManualClock) -> WorkQueue[str]:
    return WorkQueue(clock)


async def take(queue: WorkQueue[str]) -> str:
    async with asyncio.timeout(WAIT_S_MAX):
        return await queue.take()


async def test_a_key_that_was_added_several_times_is_returned_once(queue: WorkQueue[str]) -> None:
    for key in ("a", "b", "a", "a"):
        queue.add(key)
    assert len(queue) == 2
    assert [await take(queue), await take(queue)] == ["a", "b"]
    assert len(queue) == 0


async def test_a_key_that_is_added_during_its_reconciliation_is_returned_again_after_it(
    queue: WorkQueue[str],
) -> None:
    queue.add("a")
    assert await take(queue) == "a"
    queue.add("a")
    again = asyncio.create_task(queue.take())
    await asyncio.sleep(0)
    assert not again.done(), "two workers have the same key"
    queue.done("a")
    assert await asyncio.wait_for(again, WAIT_S_MAX) == "a"


async def test_a_delayed_key_is_due_at_its_time_or_earlier_if_added_again(
    queue: WorkQueue[str], clock: ManualClock
) -> None:
    queue.add("late", after_s=60)
    queue.add("soon", after_s=5)
    taken = asyncio.create_task(queue.take())
    await wait_until_asleep(clock)
    await clock.advance(4)
    assert not taken.done()
    await clock.advance(1)
    assert await asyncio.wait_for(taken, WAIT_S_MAX) == "soon"
    queue.add("late")
    assert await take(queue) == "late"
    assert len(queue) == 0


async def test_a_later_time_does_not_delay_a_key_that_is_due(queue: WorkQueue[str]) -> None:
    queue.add("a")
    queue.add("a", after_s=60)
    assert await take(queue) == "a"


async def test_a_queue_stays_as_small_as_its_keys(queue: WorkQueue[str]) -> None:
    """Each early reconciliation of a delayed key left an entry until the end of the delay."""
    for _ in range(10_000):
        queue.add("a", after_s=600)
        queue.add("a")
        queue.done(await take(queue))
    assert len(queue._heap) < 2_000


async def test_changes_take_turns_with_the_backlog(queue: WorkQueue[str]) -> None:
    for key in "abcde":
        queue.add_to_backlog(key)
    for key in "xdy":
        queue.add(key)
    queue.add("e", after_s=60)
    assert len(queue) == queue.depth() == 7
    assert "".join([await take(queue) for _ in range(7)]) == "xadbyce"
    assert len(queue) == 0


async def test_the_backlog_wakes_the_taker_but_not_with_a_key_in_progress(
    queue: WorkQueue[str],
) -> None:
    queue.add("a")
    await take(queue)
    taker = asyncio.create_task(take(queue))
    await asyncio.sleep(0)
    queue.add_to_backlog("a")
    queue.add_to_backlog("b")
    assert await taker == "b"
    queue.done("a")
    assert await take(queue) == "a"
