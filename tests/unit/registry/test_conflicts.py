"""Writes without a `resourceVersion` succeed also if many clients change their object."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES
from decube.registry.conflicts import RETRY_S_MAX
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.kube.metadata import Object
    from decube.store.protocol import Store

KEY = ("default", "shared")


class Writers:
    """Patches one ConfigMap, and counts the attempts."""

    def __init__(self, store: Store) -> None:
        self.clock = ManualClock()
        self.registry = Registry(store, self.clock, SequentialIds())
        self.attempts = 0

    async def patch(self, key: object, admit: Callable[..., Awaitable[None]] | None = None) -> None:
        options = WriteOptions(authorize_grant=admit)
        await self.registry.update(CONFIG_MAPS, KEY, partial(self._add_key, str(key)), options)

    def _add_key(self, key: str, config_map: Object) -> Object:
        self.attempts += 1
        return {**config_map, "data": config_map.get("data", {}) | {key: "x"}}


@pytest.fixture
async def writers() -> AsyncIterator[Writers]:
    async with embedded() as store:
        found = Writers(store)
        await found.registry.create(NAMESPACES, {"metadata": {"name": KEY[0]}}, WriteOptions())
        metadata = {"namespace": KEY[0], "name": KEY[1], "finalizers": ["example.org/keep"]}
        await found.registry.create(CONFIG_MAPS, {"metadata": metadata}, WriteOptions())
        yield found


async def test_concurrent_writes_all_succeed_with_linear_work(writers: Writers) -> None:
    """Each gave up with 409 after eight attempts."""
    deletion = writers.registry.delete(CONFIG_MAPS, *KEY, DeleteOptions())
    await asyncio.gather(*map(writers.patch, range(50)), deletion)
    stored = await writers.registry.get(CONFIG_MAPS, *KEY)
    assert len(stored["data"]) == 50
    assert stored["metadata"]["deletionTimestamp"]
    assert writers.attempts < 4 * 50


async def test_a_write_that_always_loses_times_out_and_blocks_no_other(writers: Writers) -> None:
    """Its admission writes the same object, as a webhook can."""

    async def interfere(*_: object) -> None:
        await writers.patch(writers.attempts)
        await writers.clock.advance(RETRY_S_MAX / 2)

    with pytest.raises(StatusError, match='kept changing configmaps "shared"') as error:
        await writers.patch("loser", interfere)
    assert error.value.code == 504


async def test_cancelled_writes_leave_the_queue(writers: Writers) -> None:
    tasks = [asyncio.create_task(writers.patch(number)) for number in range(20)]
    await tasks[2]
    for task in tasks[:-1]:
        task.cancel()
    await asyncio.wait(tasks)
    assert "19" in (await writers.registry.get(CONFIG_MAPS, *KEY))["data"]


async def test_a_first_attempt_does_not_wait_for_the_retries_of_others(writers: Writers) -> None:
    """Each write ahead of it would make the `resourceVersion` of a PUT stale."""
    patches = [asyncio.create_task(writers.patch(number)) for number in range(200)]
    await patches[2]
    seen: list[int] = []

    def count_keys(config_map: Object) -> Object:
        seen.append(len(config_map["data"]))
        return config_map

    await writers.registry.update(CONFIG_MAPS, KEY, count_keys, WriteOptions())
    await asyncio.gather(*patches)
    assert seen[0] < len(patches)
