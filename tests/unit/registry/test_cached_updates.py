"""With a remote store, an update starts from the watch cache. A stale cache changes no result."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, built_in_kind
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kube.metadata import Object
    from decube.store.types import RangeRequest, RangeResult

KEY = ("default", "settings")


class CountedReads(DelegatingStore):
    """Counts the reads of a store."""

    count = 0

    async def range(self, request: RangeRequest) -> RangeResult:
        self.count += 1
        return await super().range(request)


class Servers(NamedTuple):
    """Two servers on one store. The cache of `lagging` has stopped at `color: red`."""

    lagging: Registry
    other: Registry
    reads: CountedReads
    caches: WatchCacheManager


@pytest.fixture
async def servers() -> AsyncIterator[Servers]:
    clock, ids = SystemClock(), SequentialIds()
    async with embedded() as store:
        other, caches = Registry(store, clock, ids), WatchCacheManager(store)
        await other.create(NAMESPACES, {"metadata": {"name": KEY[0]}}, WriteOptions())
        config_map = {"metadata": {"namespace": KEY[0], "name": KEY[1]}, "data": {"color": "red"}}
        await other.create(CONFIG_MAPS, config_map, WriteOptions())
        reads, listers = CountedReads(store), ObjectLister(store, caches, clock)
        lagging = Registry(reads, clock, ids, listers=listers, is_store_remote=lambda: True)
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(caches.run())
            await caches.wait_until_synced(CONFIG_MAPS)
            await patch(lagging, {})  # loads the caches of admission
            running.cancel()
        reads.count = 0
        yield Servers(lagging, other, reads, caches)


async def patch(
    registry: Registry,
    data: dict[str, str],
    options: WriteOptions | None = None,
    see_color: Callable[[str], None] = lambda _: None,
) -> dict[str, str]:
    def change(config_map: Object) -> Object:
        see_color(config_map["data"]["color"])
        return {**config_map, "data": config_map["data"] | data}

    return (await registry.update(CONFIG_MAPS, KEY, change, options or WriteOptions()))["data"]


def reject_red(color: str) -> None:
    if color == "red":
        raise bad_request("it is red")


async def test_an_update_of_a_cached_object_does_not_read_the_store(servers: Servers) -> None:
    assert await patch(servers.lagging, {"size": "1"}) == {"color": "red", "size": "1"}
    assert servers.reads.count == 0


async def test_an_update_ignores_the_cache_after_a_rollback(servers: Servers) -> None:
    servers.caches.for_kind(CONFIG_MAPS).cache.is_rolled_back = True
    await patch(servers.other, {"color": "blue"})
    seen: list[str] = []
    await patch(servers.lagging, {"size": "1"}, see_color=seen.append)
    assert seen == ["blue"]


async def test_an_update_ignores_the_cache_if_there_are_webhooks(servers: Servers) -> None:
    kind = built_in_kind("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
    await patch(servers.other, {"color": "blue"})
    seen: list[str] = []
    async with asyncio.TaskGroup() as tasks:
        # Admission needs the cache of webhooks again, and starts further ones.
        caches = (servers.caches.for_kind(kind), servers.caches)
        running = [tasks.create_task(cache.run()) for cache in caches]
        await servers.lagging.create(kind, {"metadata": {"name": "audit"}}, WriteOptions())
        await patch(servers.lagging, {"size": "1"}, see_color=seen.append)
        for task in running:
            task.cancel()
    assert seen == ["blue"]


@pytest.mark.parametrize("is_dry_run", [False, True])
@pytest.mark.parametrize("data", [{"size": "1"}, {"color": "red"}, {"color": "blue"}, {}], ids=str)
async def test_the_result_and_its_warnings_are_those_of_the_current_object(
    servers: Servers, data: dict[str, str], *, is_dry_run: bool
) -> None:
    current = await patch(servers.other, {"color": "blue"})
    options = WriteOptions(is_dry_run=is_dry_run, warnings=["earlier"])
    assert await patch(servers.lagging, data, options, options.warnings.append) == current | data
    assert options.warnings == ["earlier", "blue"]
    stored = await servers.other.get(CONFIG_MAPS, *KEY)
    assert stored["data"] == (current if is_dry_run else current | data)


async def test_only_the_current_object_can_fail_an_update(servers: Servers) -> None:
    with pytest.raises(StatusError, match="it is red"):
        await patch(servers.lagging, {"size": "1"}, see_color=reject_red)
    await patch(servers.other, {"color": "blue"})
    patched = await patch(servers.lagging, {"size": "1"}, see_color=reject_red)
    assert patched == {"color": "blue", "size": "1"}


@pytest.mark.parametrize("data", [{"size": "1"}, {}], ids=str)
async def test_a_deleted_object_is_not_found(servers: Servers, data: dict[str, str]) -> None:
    await servers.other.delete(CONFIG_MAPS, *KEY, DeleteOptions())
    with pytest.raises(StatusError, match="not found"):
        await patch(servers.lagging, data)
