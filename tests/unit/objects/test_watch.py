from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.waiting import WAIT_S_MAX
from tests.unit.objects.conftest import Scene, pod

from decube.api.pods.service import PODS
from decube.api.pods.types import Pod, PodStatus
from decube.kit.errors import Compacted, Invalid
from decube.model.metadata import ResourceVersion
from decube.model.names import Namespace
from decube.model.selector import EVERYTHING, Selector, parse_selector
from decube.objects import watch
from decube.objects.watch import WatchQuery
from decube.store.types import Event, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.objects.watch import ObjectEventBatch

DEFAULT = Namespace("default")


def query(
    seen: int | None = None, selector: Selector = EVERYTHING, namespace: Namespace | None = DEFAULT
) -> WatchQuery:
    version = None if seen is None else ResourceVersion(seen)
    return WatchQuery(namespace=namespace, selector=selector, resource_version=version)


def set_labels(**labels: str) -> Callable[[Pod], Pod]:
    def change(current: Pod) -> Pod:
        metadata = msgspec.structs.replace(current.metadata, labels=labels)
        return msgspec.structs.replace(current, metadata=metadata)

    return change


def running(current: Pod) -> Pod:
    return msgspec.structs.replace(current, status=PodStatus("running"))


async def take(changes: AsyncIterator[ObjectEventBatch[Pod]], count: int) -> list[str]:
    """Read this number of changes as `TYPE name`. Progress messages are skipped."""
    found: list[str] = []
    async with asyncio.timeout(WAIT_S_MAX):
        while len(found) < count:
            batch = await anext(changes)
            found += [
                f"{change.type.value} {change.item.metadata.name}" for change in batch.changes
            ]
    return found


async def test_a_watch_without_a_version_begins_with_the_existing_objects(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    await scene.pods.create(pod("b"))
    await scene.pods.create(pod("c", "other"))
    async with scene.pods.watch(query()) as changes:
        first = await anext(changes)
        assert [change.item.metadata.name for change in first.changes] == ["a", "b"]
        assert first.resource_version is not None
        await scene.pods.create(pod("d"))
        assert await take(changes, 1) == ["ADDED d"]


async def test_only_the_last_page_of_existing_objects_has_a_version(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch, "PAGE_LIMIT_DEFAULT", 2)
    for number in range(5):
        await scene.pods.create(pod(f"p{number}"))
    async with scene.pods.watch(query()) as changes:
        await scene.pods.create(pod("p9"))
        batches = [await anext(changes) for _ in range(3)]
        assert [len(batch.changes) for batch in batches] == [2, 2, 1]
        assert [batch.resource_version is None for batch in batches] == [True, True, False]
        assert await take(changes, 1) == ["ADDED p9"]


async def test_all_changes_arrive_in_order(scene: Scene) -> None:
    async with scene.pods.watch(query()) as changes:
        await scene.pods.create(pod("a"))
        await scene.pods.update("default", "a", running)
        await scene.pods.delete("default", "a")
        await scene.pods.create(pod("a"))
        assert await take(changes, 4) == ["ADDED a", "MODIFIED a", "DELETED a", "ADDED a"]


async def test_a_deletion_has_the_last_state_and_its_own_version(scene: Scene) -> None:
    created = await scene.pods.create(pod("a", app="web"))
    await scene.pods.delete("default", "a")
    deleted = (await scene.store.status()).revision
    async with scene.pods.watch(query(created.metadata.resource_version)) as changes:
        (change,) = (await anext(changes)).changes
    assert change.item.metadata.labels == {"app": "web"}
    assert change.item.metadata.resource_version == deleted


async def test_a_watch_from_a_version_gets_exactly_the_later_changes(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    seen = (await scene.pods.create(pod("b"))).metadata.resource_version
    await scene.pods.create(pod("c"))
    async with scene.pods.watch(query(seen)) as changes:
        await scene.pods.create(pod("d"))
        assert await take(changes, 2) == ["ADDED c", "ADDED d"]


async def test_objects_that_begin_or_cease_to_match_the_selector_are_added_or_deleted(
    scene: Scene,
) -> None:
    selector = parse_selector("tier=web")
    async with scene.pods.watch(query(selector=selector)) as changes:
        await scene.pods.create(pod("other", tier="db"))
        await scene.pods.create(pod("a", tier="web"))
        await scene.pods.update("default", "a", running)
        await scene.pods.update("default", "a", set_labels(tier="db"))
        await scene.pods.update("default", "a", running)
        await scene.pods.update("default", "a", set_labels(tier="web"))
        await scene.pods.delete("default", "other")
        await scene.pods.delete("default", "a")
        expected = ["ADDED a", "MODIFIED a", "DELETED a", "ADDED a", "DELETED a"]
        assert await take(changes, 5) == expected


async def test_an_object_that_becomes_unreadable_is_reported_as_deleted(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    async with scene.pods.watch(query()) as changes:
        await anext(changes)
        await scene.put("/decube/pods/default/a", b"garbage")
        assert await take(changes, 1) == ["DELETED a"]
        await scene.pods.delete("default", "a")
        await scene.pods.create(pod("a"))
        assert await take(changes, 1) == ["ADDED a"]
    assert scene.unreadable() > 0


async def test_an_idle_watch_reports_progress(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    async with scene.pods.watch(query(created.metadata.resource_version)) as changes:
        other = await scene.pods.create(pod("b", "other"))
        async with asyncio.timeout(WAIT_S_MAX):
            async for batch in changes:
                assert batch.changes == ()
                assert batch.resource_version is not None
                if batch.resource_version >= other.metadata.resource_version:
                    break


async def test_watch_from_compacted_version_says_compacted(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    for _ in range(3):
        last = await scene.pods.update("default", "a", running)
    await scene.store.compact(Revision(last.metadata.resource_version))
    with pytest.raises(Compacted, match="list again"):
        async with scene.pods.watch(query(created.metadata.resource_version)):
            pass


async def test_a_version_above_that_of_the_store_is_rejected(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    with pytest.raises(Invalid, match="ahead of the store") as rejected:
        async with scene.pods.watch(query(created.metadata.resource_version + 1_000)):
            pass
    assert rejected.value.field == "resource_version"


@pytest.mark.parametrize(("tier", "expected"), [("web", "MODIFIED"), ("db", "DELETED")])
async def test_a_change_whose_previous_version_is_compacted_is_reported(
    scene: Scene, tier: str, expected: str
) -> None:
    """An object that ceased to match was not reported if etcd compacted during the watch."""
    await scene.pods.create(pod("a", tier="web"))
    changed = await scene.pods.update("default", "a", set_labels(tier=tier))
    row = (await scene.store.range(RangeRequest(range=PODS.scope()))).kvs[0]
    change = scene.pods._watcher._to_object_event(
        Event(row, previous=None), parse_selector("tier=web")
    )
    assert change is not None
    assert (change.type.value, change.item.metadata.name) == (expected, "a")
    assert change.item.metadata.resource_version == changed.metadata.resource_version
