"""Bounded concurrency for migrations."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

from decube.kit.tasks import first_error

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

Item = TypeVar("Item")


async def for_each_concurrently(
    items: Iterable[Item], function: Callable[[Item], Awaitable[None]], *, at_once: int
) -> None:
    """Await `function` for each item. Raises the first error, which cancels the other calls."""
    waiting = iter(items)

    async def work() -> None:
        for item in waiting:
            await function(item)

    try:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(at_once):
                tasks.create_task(work(), name="migration-call")
    except BaseExceptionGroup as group:
        raise first_error(group) from None
