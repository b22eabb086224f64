"""Clients that watch a kind get each change once."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.stores import embedded

from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.storage.rows import encode
from decube.parts.orchestrator.registry.storage.selection import parse_predicate
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.registry.cache.watch_cache import Subscription
    from decube.store.protocol import Store

MAP = kind_of("v1", "ConfigMap")
EVERYTHING = parse_predicate(MAP, "", "")
COUNT, TOGETHER, TEXT = 60, 10, "x" * 100_000


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def feed(store: Store) -> AsyncIterator[WatchCache]:
    feed = WatchCache(store, MAP)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(feed.run())
        await feed.wait_until_synced()
        yield feed
        running.cancel()


async def write(store: Store, namespace: str, numbers: range) -> int:
    """Write objects with one transaction, and return its revision."""
    puts = []
    for number in numbers:
        name = f"map-{number:02}"
        item = {
            "metadata": {"namespace": namespace, "name": name, "uid": name},
            "data": {"text": TEXT},
        }
        puts.append(Put(MAP.key(namespace, name), encode(MAP, item)))
    return (await store.txn(Txn(success=tuple(puts)))).revision


async def names(subscription: Subscription, count: int) -> list[str]:
    found: list[str] = []
    while len(found) < count:
        changes = await subscription.next(30.0)
        assert changes, found
        found += [MAP.parse_key(change.after.row.key)[1] for change in changes if change.after]
    return found


async def test_a_client_that_reads_late_gets_all_changes(store: Store, feed: WatchCache) -> None:
    """Thousands of changes waited in memory for a client that did not read."""
    subscription = await feed.subscribe("a", EVERYTHING, feed.revision)
    expected = []
    for start in range(0, COUNT, TOGETHER):
        revision = await write(store, "a", range(start, start + TOGETHER))
        await write(store, "b", range(1))
        expected += [f"map-{number:02}" for number in range(start, start + TOGETHER)]
        while feed.revision <= revision:  # noqa: ASYNC110 - it has no event for others
            await asyncio.sleep(0.01)
        assert subscription.buffered_bytes < 5 * 1024 * 1024
    assert await names(subscription, COUNT) == expected
    await write(store, "a", range(COUNT, COUNT + 1))
    assert await names(subscription, 1) == [f"map-{COUNT}"]


async def test_a_watch_begins_after_the_revision_that_its_client_has(
    store: Store, feed: WatchCache
) -> None:
    seen = await write(store, "a", range(2))
    await write(store, "a", range(2, 4))
    await feed.cache.wait_until(await write(store, "b", range(4, 5)))  # type: ignore[arg-type]
    subscription = await feed.subscribe("a", EVERYTHING, seen)
    assert await names(subscription, 2) == ["map-02", "map-03"]
    assert await subscription.next(0.0) == []


async def test_a_client_that_is_ahead_of_the_feed_gets_only_later_changes(
    store: Store, feed: WatchCache
) -> None:
    """A watch from the revision of a new object began with this object."""
    seen = feed.revision + 1
    subscription = await feed.subscribe("a", EVERYTHING, seen)
    assert await write(store, "a", range(1)) == seen
    await write(store, "a", range(1, 2))
    assert await names(subscription, 1) == ["map-01"]
