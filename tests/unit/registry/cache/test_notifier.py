"""Watchers are woken without delaying other requests."""

from __future__ import annotations

import asyncio

from decube.registry.cache.notifier import WatcherNotifier, WatcherWakeupQueue


async def test_a_change_that_concerns_many_clients_leaves_time_for_others() -> None:
    """All clients were woken at once, and a request had to wait until each had its event."""
    wake_queue = WatcherWakeupQueue()
    notifiers = [WatcherNotifier(wake_queue) for _ in range(100)]
    woken: list[int] = []

    async def wait(index: int) -> None:
        assert await notifiers[index].wait(60.0)
        woken.append(index)

    async with asyncio.TaskGroup() as tasks:
        for index in range(len(notifiers)):
            tasks.create_task(wait(index))
        await asyncio.sleep(0)
        for notifier in notifiers:
            notifier.notify()
        seen = []
        while len(woken) < len(notifiers):
            await asyncio.sleep(0)
            seen.append(len(woken))
    assert woken == list(range(len(notifiers)))
    steps = [after - before for before, after in zip([0, *seen], seen, strict=False)]
    assert max(steps) <= 8


async def test_notifications_before_a_wait_count_as_one() -> None:
    notifier = WatcherNotifier(WatcherWakeupQueue())
    notifier.notify()
    notifier.notify()
    assert await notifier.wait(0.0)
    assert not await notifier.wait(0.0)


async def test_a_wait_can_be_shorter_than_the_one_before() -> None:
    notifier = WatcherNotifier(WatcherWakeupQueue())
    waiting = asyncio.create_task(notifier.wait(60.0))
    await asyncio.sleep(0)
    notifier.notify()
    assert await waiting
    assert not await notifier.wait(0.01)
