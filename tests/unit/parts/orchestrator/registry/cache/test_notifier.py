"""Clients wait for changes without delaying other requests."""

from __future__ import annotations

import asyncio

from decube.parts.orchestrator.registry.cache.notifier import Notifier, WakeQueue


async def test_a_change_that_concerns_many_clients_leaves_time_for_others() -> None:
    """All clients were woken at once, and a request had to wait until each had its event."""
    turns = WakeQueue()
    bells = [Notifier(turns) for _ in range(100)]
    woken: list[int] = []

    async def wait(number: int) -> None:
        assert await bells[number].wait(60.0)
        woken.append(number)

    async with asyncio.TaskGroup() as tasks:
        for number in range(len(bells)):
            tasks.create_task(wait(number))
        await asyncio.sleep(0)
        for bell in bells:
            bell.notify()
        seen = []
        while len(woken) < len(bells):
            await asyncio.sleep(0)
            seen.append(len(woken))
    assert woken == list(range(len(bells)))
    steps = [after - before for before, after in zip([0, *seen], seen, strict=False)]
    assert max(steps) <= 8


async def test_a_bell_that_has_rung_is_heard_once() -> None:
    bell = Notifier(WakeQueue())
    bell.notify()
    bell.notify()
    assert await bell.wait(0.0)
    assert not await bell.wait(0.0)


async def test_a_wait_can_be_shorter_than_the_one_before() -> None:
    bell = Notifier(WakeQueue())
    waiting = asyncio.create_task(bell.wait(60.0))
    await asyncio.sleep(0)
    bell.notify()
    assert await waiting
    assert not await bell.wait(0.01)
