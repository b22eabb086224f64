"""Reads come from the watch cache and return what the store would."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import WAIT_S_MAX, embedded
from tests.support.store.held_watches import HoldingStore

from decube.kit.errors import Compacted
from decube.kube.kinds import CONFIG_MAPS, LEASES, SECRETS
from decube.registry.cache import freshness
from decube.registry.storage.current_revision import CurrentRevisionReader
from decube.store.types import Delete, Put, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store
    from decube.store.types import RangeRequest, RangeResult, StoreStatus

MAPS = "/api/v1/namespaces/default/configmaps"
NAMES = [f"map-{number:02}" for number in range(12)]


class Link(HoldingStore):
    """The connection to a store: it counts reads, and can hold back responses and events."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.revision_reads = self.object_reads = 0
        self.reports_progress = True
        self.has_read, self.responds = asyncio.Event(), asyncio.Event()
        self.responds.set()

    async def range(self, request: RangeRequest) -> RangeResult:
        self.revision_reads += request.count_only
        self.object_reads += not (request.count_only or request.serializable)
        result = await self._store.range(request)
        self.has_read.set()
        await self.responds.wait()
        return result

    async def status(self) -> StoreStatus:
        status = await self._store.status()
        return msgspec.structs.replace(status, reports_progress=self.reports_progress)

    def restore(self, older: Store) -> None:
        """Read from another store, without ending the watches."""
        self._store = older


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
def link(store: Store) -> Link:
    return Link(store)


@pytest.fixture
async def api(link: Link, monkeypatch: pytest.MonkeyPatch) -> OwnApi:
    monkeypatch.setattr(freshness, "_PROGRESS_WAITS_S", (WAIT_S_MAX,))
    made = OwnApi(link, is_store_remote=True)
    await made.start()
    for name in reversed(NAMES):
        revision = await create(made, name)
    await made.watch_caches.for_kind(CONFIG_MAPS).cache.wait_until(revision)
    link.revision_reads = link.object_reads = 0
    return made


async def create(api: OwnApi, name: str) -> Revision:
    created = await api.send(Request("POST", MAPS, {"metadata": {"name": name}}))
    return Revision(int(created.item["metadata"]["resourceVersion"]))


async def read(api: OwnApi, path: str) -> dict[str, Any]:
    return (await api.send(Request("GET", path))).item


def names(listed: dict[str, Any]) -> list[str]:
    return [item["metadata"]["name"] for item in listed["items"]]


async def test_any_cached_version_needs_no_call_of_the_store(api: OwnApi, link: Link) -> None:
    listed = await read(api, f"{MAPS}?resourceVersion=0")
    version = listed["metadata"]["resourceVersion"]
    newer = await read(api, f"{MAPS}?resourceVersion={version}&resourceVersionMatch=NotOlderThan")
    assert names(listed) == names(newer) == NAMES
    assert (await read(api, f"{MAPS}/map-03?resourceVersion=0"))["metadata"]["name"] == "map-03"
    assert (await read(api, f"{MAPS}/absent?resourceVersion=0"))["reason"] == "NotFound"
    events = await api.watch(MAPS, "watch=1&resourceVersion=0")
    assert (await anext(events)).count(b'"ADDED"') == len(NAMES)
    await events.aclose()
    assert (link.revision_reads, link.object_reads) == (0, 0)


async def test_a_future_version_is_rejected(api: OwnApi) -> None:
    assert (await read(api, f"{MAPS}?resourceVersion=1000000"))["reason"] == "Timeout"


async def test_a_watch_from_a_restored_copy_of_the_store_expires(api: OwnApi) -> None:
    """After a return to the original, nodes stayed ready but saw no new pods."""
    events = await api.watch(MAPS, "watch=1&timeoutSeconds=1&resourceVersion=1000000700")
    assert b'"code":410' in await anext(events, b"")
    await events.aclose()


async def test_a_consistent_list_waits_for_the_cache(api: OwnApi, link: Link) -> None:
    link.delivers.clear()
    await create(api, "new")
    await link.txn(Txn(success=(Put(b"/of-another-kind", b""),)))
    link.has_read.clear()
    link.object_reads = 0
    listing = asyncio.create_task(read(api, MAPS))
    await link.has_read.wait()
    link.delivers.set()
    assert names(await listing) == [*NAMES, "new"]
    assert (link.revision_reads, link.object_reads) == (1, 0)


async def test_a_lagging_cache_is_waited_for_only_once(
    api: OwnApi, link: Link, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freshness, "_PROGRESS_WAITS_S", (0.001,))
    link.delivers.clear()
    revision = await create(api, "new")
    for _ in range(3):
        assert names(await read(api, MAPS)) == [*NAMES, "new"]
    assert link.revision_reads == 1
    link.delivers.set()
    await api.watch_caches.for_kind(CONFIG_MAPS).cache.wait_until(revision)
    link.object_reads = 0
    assert names(await read(api, MAPS)) == [*NAMES, "new"]
    assert link.object_reads == 0


async def test_a_store_without_progress_serves_consistent_lists(api: OwnApi, link: Link) -> None:
    link.reports_progress = False
    assert names(await read(api, MAPS)) == NAMES
    assert link.revision_reads == 0


async def test_pages_have_one_revision_until_it_is_compacted(api: OwnApi, link: Link) -> None:
    first = await read(api, f"{MAPS}?limit=5")
    await api.send(Request("DELETE", f"{MAPS}/map-06"))
    revision = await create(api, "map-05a")
    await api.watch_caches.for_kind(CONFIG_MAPS).cache.wait_until(revision)
    link.object_reads = 0
    second_page = f"{MAPS}?limit=5&continue={first['metadata']['continue']}"
    second = await read(api, second_page)
    assert names(first) + names(second) == NAMES[:10]
    assert [page["metadata"]["remainingItemCount"] for page in (first, second)] == [7, 2]
    assert second["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]
    assert link.object_reads == 0
    await link.compact(revision)
    expired = await read(api, second_page)
    assert expired["reason"] == "Expired"
    rest = await read(api, f"{MAPS}?limit=3&continue={expired['metadata']['continue']}")
    assert names(rest) == ["map-05", "map-05a", "map-07"]


async def test_only_concurrent_gets_wait_for_the_cache(api: OwnApi, link: Link) -> None:
    await read(api, f"{MAPS}/map-00")
    assert (link.revision_reads, link.object_reads) == (0, 1)
    link.responds.clear()
    gets = asyncio.gather(*(read(api, f"{MAPS}/{name}") for name in NAMES))
    async with asyncio.timeout(WAIT_S_MAX):
        while not link.revision_reads:
            link.has_read.clear()
            await link.has_read.wait()
    link.responds.set()
    assert [item["metadata"]["name"] for item in await gets] == NAMES
    assert link.revision_reads + link.object_reads < len(NAMES)


async def test_a_read_in_flight_is_not_shared(link: Link) -> None:
    revisions = CurrentRevisionReader(link)
    link.responds.clear()
    first = asyncio.create_task(revisions.read())
    await link.has_read.wait()
    written = (await link.txn(Txn(success=(Put(b"key", b""),)))).revision
    cancelled, *later = [asyncio.create_task(revisions.read()) for _ in range(4)]
    await asyncio.sleep(0)
    cancelled.cancel()
    link.responds.set()
    assert await first < written
    assert await asyncio.gather(*later) == [written] * 3
    assert link.revision_reads == 2


@pytest.mark.parametrize("query", ["", "?resourceVersion=0", "?labelSelector=!absent"])
async def test_unreadable_objects_keep_their_errors(api: OwnApi, link: Link, query: str) -> None:
    damaged = await link.txn(Txn(success=(Put(CONFIG_MAPS.key("default", "map-00"), b"?"),)))
    await api.watch_caches.for_kind(CONFIG_MAPS).cache.wait_until(damaged.revision)
    assert "is unreadable" in (await read(api, f"{MAPS}/map-00{query}"))["message"]
    listed = await api.exchange(Request("GET", MAPS + query))
    assert names(msgspec.json.decode(listed.content)) == NAMES[1:]
    assert "map-00 is unreadable" in listed.header_values("warning")[0]


async def test_node_leases_have_their_latest_renewal(api: OwnApi, link: Link) -> None:
    path = LEASES.path("kube-node-lease")
    await api.send(Request("POST", "/api/v1/namespaces", {"metadata": {"name": "kube-node-lease"}}))
    new = {"metadata": {"name": "one"}, "spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}}
    lease = (await api.send(Request("POST", path, new))).item
    lease["spec"]["renewTime"] = "2026-01-01T00:00:10.000000Z"
    renewed = (await api.send(Request("PUT", f"{path}/one", lease))).item
    assert renewed["metadata"]["resourceVersion"] == lease["metadata"]["resourceVersion"]
    link.object_reads = 0
    assert (await read(api, path))["items"][0]["spec"] == lease["spec"]
    assert (await read(api, f"{path}/one?resourceVersion=0"))["spec"] == lease["spec"]
    assert link.object_reads == 0


async def test_a_cache_ahead_of_a_restored_store_is_not_used(api: OwnApi, link: Link) -> None:
    async with embedded() as restored:
        link.restore(restored)
        assert names(await read(api, MAPS)) == []
        for _ in range(2 * len(NAMES)):
            await restored.txn(Txn(success=(Put(b"key", b""),)))
        assert names(await read(api, MAPS)) == []
        assert names(await read(api, f"{MAPS}?resourceVersion=0")) == []


async def test_a_cache_reloads_if_only_a_read_notices_the_restore(
    api: OwnApi, link: Link, store: Store
) -> None:
    """Controllers and admission kept the lost objects, and reads bypassed the cache forever."""
    cache = api.watch_caches.for_kind(CONFIG_MAPS).cache
    async with embedded() as restored:
        link.restore(restored)
        await read(api, MAPS)
        changes = asyncio.ensure_future(anext(cache.watch(cache.revision)))
        await store.txn(Txn(success=(Delete(cache.keys),)))  # its watch has not ended
        with pytest.raises(Compacted):
            await changes
        assert (len(cache), cache.is_rolled_back) == (0, False)


async def test_a_restore_that_one_kind_notices_applies_to_all(api: OwnApi, link: Link) -> None:
    """A kind that was first read after the store had passed its cache listed lost objects."""
    secrets = api.watch_caches.for_kind(SECRETS).cache
    await secrets.wait_until_loaded()
    async with embedded() as restored:
        link.restore(restored)
        assert names(await read(api, SECRETS.path("default"))) == []
        for _ in range(secrets.revision - 1):
            await restored.txn(Txn(success=(Put(b"key", b""),)))
        assert names(await read(api, MAPS)) == []


async def test_a_primary_selects_without_reading_objects(
    link: Link, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each list with a selector read and matched all objects of its namespace."""
    monkeypatch.setattr(freshness, "_PROGRESS_WAITS_S", (WAIT_S_MAX,))
    primary = OwnApi(link)
    await primary.start()
    for name in NAMES:
        metadata = {"name": name, "labels": {"digit": name[-1]}}
        await primary.send(Request("POST", MAPS, {"metadata": metadata}))
    link.object_reads = 0
    first = await read(primary, f"{MAPS}?labelSelector=digit=1&limit=1")
    assert link.object_reads == 0
    await primary.send(Request("DELETE", f"{MAPS}/map-11"))
    rest = await read(
        primary, f"{MAPS}?labelSelector=digit=1&continue={first['metadata']['continue']}"
    )
    assert names(first) + names(rest) == ["map-01", "map-11"]


async def test_a_primary_lists_the_same_pages_from_its_cache_as_from_its_store(
    link: Link, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(freshness, "_PROGRESS_WAITS_S", (WAIT_S_MAX,))
    primary = OwnApi(link)
    await primary.start()
    for name in NAMES:  # Three fill a chunk.
        new = {"metadata": {"name": name}, "data": {"text": "x" * 50_000}}
        await primary.send(Request("POST", MAPS, new))
    cache = primary.watch_caches.for_kind(CONFIG_MAPS).cache
    await cache.wait_until_loaded()

    async def read_pages(limit: int) -> list[dict[str, Any]]:
        pages = [await read(primary, f"{MAPS}?limit={limit}")]
        while token := pages[-1]["metadata"].get("continue"):
            pages.append(await read(primary, f"{MAPS}?limit={limit}&continue={token}"))
        assert [name for page in pages for name in names(page)] == NAMES
        return pages

    limits, link.object_reads = (0, 3, 5, 12, 13), 0
    cached = [await read_pages(limit) for limit in limits]
    assert (link.object_reads, list(map(len, cached))) == (0, [1, 4, 3, 1, 1])
    cache.is_rolled_back = True
    assert [await read_pages(limit) for limit in limits] == cached
    assert link.object_reads
