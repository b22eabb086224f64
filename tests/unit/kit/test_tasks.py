from __future__ import annotations

import asyncio

from decube.kit.tasks import cooperative_batches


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
