"""Clients that watch a kind get each change once."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.kube.kinds import CONFIG_MAPS
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.storage.rows import encode_for_storage
from decube.registry.storage.selection import parse_selection_predicate
from decube.store.types import Put, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.registry.cache.watch_cache import CacheWatcher
    from decube.store.protocol import Store

EVERYTHING = parse_selection_predicate(CONFIG_MAPS, "", "")
COUNT, BATCH_SIZE, TEXT = 60, 10, "x" * 100_000


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def watch_cache(store: Store) -> AsyncIterator[WatchCache]:
    watch_cache = WatchCache(store, CONFIG_MAPS)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(watch_cache.run())
        await watch_cache.wait_until_synced()
        yield watch_cache
        running.cancel()


async def write(store: Store, namespace: str, indexes: range) -> int:
    """Write objects with one transaction, and return its revision."""
    puts = []
    for index in indexes:
        name = f"map-{index:02}"
        item = {
            "metadata": {"namespace": namespace, "name": name, "uid": name},
            "data": {"text": TEXT},
        }
        puts.append(Put(CONFIG_MAPS.key(namespace, name), encode_for_storage(CONFIG_MAPS, item)))
    return (await store.txn(Txn(success=tuple(puts)))).revision


async def names(subscription: CacheWatcher, count: int) -> list[str]:
    result: list[str] = []
    while len(result) < count:
        events = await subscription.next_events(30.0)
        assert events, result
        result += [CONFIG_MAPS.parse_key(event.after.row.key)[1] for event in events if event.after]
    return result


async def test_a_client_that_reads_late_gets_all_changes(
    store: Store, watch_cache: WatchCache
) -> None:
    """Thousands of changes waited in memory for a client that did not read."""
    subscription = await watch_cache.subscribe("a", EVERYTHING, watch_cache.revision)
    expected = []
    for start in range(0, COUNT, BATCH_SIZE):
        revision = await write(store, "a", range(start, start + BATCH_SIZE))
        await write(store, "b", range(1))
        expected += [f"map-{index:02}" for index in range(start, start + BATCH_SIZE)]
        while watch_cache.revision <= revision:  # noqa: ASYNC110 - it has no event for others
            await asyncio.sleep(0.01)
        assert subscription.buffered_bytes < 5 * 1024 * 1024
    assert await names(subscription, COUNT) == expected
    await write(store, "a", range(COUNT, COUNT + 1))
    assert await names(subscription, 1) == [f"map-{COUNT}"]


async def test_a_watch_begins_after_the_revision_that_its_client_has(
    store: Store, watch_cache: WatchCache
) -> None:
    revision = await write(store, "a", range(2))
    await write(store, "a", range(2, 4))
    await watch_cache.cache.wait_until(await write(store, "b", range(4, 5)))  # type: ignore[arg-type]
    subscription = await watch_cache.subscribe("a", EVERYTHING, revision)
    assert await names(subscription, 2) == ["map-02", "map-03"]
    assert await subscription.next_events(0.0) == []


async def test_a_watch_of_one_object_replays_its_replaced_versions(
    store: Store, watch_cache: WatchCache
) -> None:
    seen = watch_cache.revision
    revisions = [await write(store, "a", range(3)) for _ in range(5)]
    await watch_cache.cache.wait_until(Revision(revisions[-1]))
    by_name = parse_selection_predicate(CONFIG_MAPS, "", "metadata.name=map-01")
    events = await (await watch_cache.subscribe("a", by_name, seen)).next_events(30.0)
    assert [event.revision for event in events] == revisions
    assert all(TEXT.encode() in event.encode("MODIFIED") for event in events)


async def test_a_client_that_is_ahead_of_the_cache_gets_only_later_changes(
    store: Store, watch_cache: WatchCache
) -> None:
    """A watch from the revision of a new object began with this object."""
    revision = watch_cache.revision + 1
    subscription = await watch_cache.subscribe("a", EVERYTHING, revision)
    assert await write(store, "a", range(1)) == revision
    await write(store, "a", range(1, 2))
    assert await names(subscription, 1) == ["map-01"]


async def test_a_watch_gets_only_objects_that_have_or_had_its_labels(
    store: Store, watch_cache: WatchCache
) -> None:
    selection = parse_selection_predicate(CONFIG_MAPS, "app=web", "")
    subscription = await watch_cache.subscribe("a", selection, watch_cache.revision)
    for app in ("api", "web", "web", "db", "api"):
        item = {"metadata": {"namespace": "a", "name": "b", "uid": "b", "labels": {"app": app}}}
        put = Put(CONFIG_MAPS.key("a", "b"), encode_for_storage(CONFIG_MAPS, item))
        await watch_cache.cache.wait_until((await store.txn(Txn(success=(put,)))).revision)
    events = await subscription.next_events(30.0)
    types = [event.event_type_for_selectors(selection) for event in events]
    assert types == ["ADDED", "MODIFIED", "DELETED"]
