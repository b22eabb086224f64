"""A cache equals the store, also after compactions and damaged rows."""

from __future__ import annotations

import asyncio
import random  # noqa: TID251 - repeatable
import tracemalloc
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.store.backends import embedded, serving
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Compacted, Corrupt, Exhausted, Internal
from decube.kit.tasks import cancel_and_wait
from decube.objects.cache import Cache
from decube.objects.cache_compression import EntryCompressor
from decube.objects.cache_history import CacheHistory
from decube.objects.cache_storage import CacheEvent, Entry
from decube.reconcile.informer import list_and_watch
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.forwarding import ForwardingStore
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import (
    Delete,
    KeyRange,
    KeyValue,
    LeaseId,
    Put,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
)
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.store.protocol import Store

KEYS = KeyRange.prefix(b"/pods/")


def text_of(row: KeyValue) -> str:
    if row.value == b"damaged":
        raise Corrupt("not an object")
    if row.value == b"unexpected":
        raise KeyError("a defect of the view")
    return row.value.decode()


@asynccontextmanager
async def cached(store: Store) -> AsyncIterator[Cache[str]]:
    """Run a cache whose index `first` has the first letter of each value."""
    cache = Cache(store, KEYS, view=text_of, indexes={"first": lambda text: (text[:1],)})
    task = asyncio.create_task(cache.run())
    await asyncio.wait_for(cache.wait_until_loaded(), WAIT_S_MAX)
    yield cache
    task.cancel()
    await asyncio.wait([task])


async def put(store: Store, **values: str) -> Revision:
    puts = tuple(Put(f"/pods/{name}".encode(), text.encode()) for name, text in values.items())
    return (await store.txn(Txn(success=puts))).revision


async def test_a_cache_follows_random_changes_of_the_store() -> None:
    chance = random.Random(7)  # noqa: S311
    async with embedded() as store:
        for start in range(0, 1_200, 100):
            await put(store, **{f"early-{number}": "x" for number in range(start, start + 100)})
        async with cached(store) as cache:
            revision = Revision(0)
            for _ in range(200):
                key = f"/pods/{chance.randrange(20)}".encode()
                value = chance.choice((b"web", b"db", b"damaged", b"unexpected"))
                write = Delete(KeyRange(key)) if chance.random() < 0.3 else Put(key, value)
                revision = (await store.txn(Txn(success=(write, Put(b"/other", b""))))).revision
            await put(store, last="z")
            await asyncio.wait_for(cache.wait_until(Revision(revision + 1)), WAIT_S_MAX)
            stored = (await store.range(RangeRequest(range=KEYS))).kvs
            readable = {row.key: row for row in stored if row.value in (b"web", b"db", b"z", b"x")}
            assert {entry.row.key: entry.row for entry in cache.entries()} == readable
            assert cache.row_count == len(stored)
            webs = {entry.row.key for entry in cache.select("first", "w")}
            assert webs == {key for key, row in readable.items() if row.value == b"web"}
            assert cache.values("first") == {chr(row.value[0]) for row in readable.values()}


@asynccontextmanager
async def silent_store(*, is_remote: bool) -> AsyncIterator[Store]:
    """Open a store that reports the progress of a watch only on request."""
    hour_s = 3600.0
    own = await EmbeddedStore.open(EmbeddedOptions(watch_progress_interval_s=hour_s))
    if not is_remote:
        yield own
    else:
        async with serving(own) as address:
            options = RemoteOptions(endpoints=(address,), watch_progress_interval_s=hour_s)
            store = await RemoteStore.connect(options)
            yield store
            await store.close()
    await own.close()


@pytest.mark.parametrize("is_remote", [False, True])
async def test_a_read_of_an_idle_cache_does_not_wait_for_the_next_progress(
    *, is_remote: bool
) -> None:
    """After a write to another kind, it took until the watch reported its progress: 10 s."""
    async with silent_store(is_remote=is_remote) as store, cached(store) as cache:
        revision = (await store.txn(Txn(success=(Put(b"/other", b""),)))).revision
        await asyncio.wait_for(cache.wait_until(revision), WAIT_S_MAX)


async def test_a_cache_on_a_standby_has_its_own_copy() -> None:
    """Without a primary it ended. With one, it could keep writes that a promotion had lost."""
    async with embedded() as own, embedded() as primary:
        await put(own, a="1")
        await put(primary, a="1")
        await put(primary, a="lost")

        async def look() -> None:
            pass

        store = ForwardingStore(own, lambda _: primary, look)
        for address in ("", "primary"):
            await store.follow(address)
            async with cached(store) as cache:
                assert [entry.view for entry in cache.entries()] == ["1"]


class BusyStore(DelegatingStore):
    """A store that rejects the first read."""

    was_busy = False

    async def range(self, request: RangeRequest) -> RangeResult:
        if not self.was_busy:
            self.was_busy = True
            raise Exhausted("too many requests")
        return await super().range(request)


async def test_a_cache_survives_any_error_of_the_store_until_it_is_closed() -> None:
    """Every error but an outage ended it, and it was never current again."""
    async with embedded() as own:
        cache = Cache(BusyStore(own), KEYS, view=text_of)
        task = asyncio.create_task(cache.run())
        await asyncio.wait_for(cache.wait_until_loaded(), WAIT_S_MAX)
    await asyncio.wait_for(task, WAIT_S_MAX)


async def test_an_unknown_index_is_a_defect() -> None:
    """A misspelled index looked like one without entries."""
    async with embedded() as store:
        with pytest.raises(Internal, match="no index node"):
            Cache(store, KEYS, view=text_of).select("node", "a")


async def test_a_watch_gets_whole_revisions_with_old_and_new_states() -> None:
    async with embedded() as store:
        await put(store, a="1")
        async with cached(store) as cache:
            changes = cache.watch(cache.revision)
            await put(store, a="2", b="1")
            events = await asyncio.wait_for(anext(changes), WAIT_S_MAX)
            found = [(e.before and e.before.view, e.after and e.after.view) for e in events]
            assert found == [("1", "2"), (None, "1")]
            await store.txn(Txn(success=(Delete(KeyRange(b"/pods/a")),)))
            (deleted,) = await asyncio.wait_for(anext(changes), WAIT_S_MAX)
            assert deleted.before is not None
            assert deleted.after is None


async def test_a_watch_from_before_the_history_says_compacted() -> None:
    history: CacheHistory[str] = CacheHistory(events_max=3)
    history.restart(Revision(10))
    with pytest.raises(Compacted):
        await anext(history.watch(Revision(9)))
    slow = history.watch(Revision(10))
    for revision in (11, 12, 13):
        history.append([CacheEvent(Revision(revision), None, None)] * 2, Revision(revision))
    with pytest.raises(Compacted):
        await anext(slow)
    kept = await anext(history.watch(Revision(12)))
    assert [event.revision for event in kept] == [13, 13]


async def test_a_history_of_large_objects_is_short() -> None:
    """10,000 changes were kept, whatever their size."""
    history: CacheHistory[str] = CacheHistory(bytes_max=1_000)
    history.restart(Revision(1))
    for number in range(2, 12):
        row = KeyValue(b"a", b"x" * 400, Revision(2), Revision(number), 1)
        event = CacheEvent(Revision(number), None, Entry(row, ""), len(row.value))
        history.append([event], Revision(number))
    with pytest.raises(Compacted):
        await anext(history.watch(Revision(8)))
    assert len(await anext(history.watch(Revision(9)))) == 2


async def test_a_cache_is_reloaded_when_its_next_changes_are_compacted() -> None:
    async with embedded() as store:
        await put(store, a="1", b="1")
        async with cached(store) as cache:
            seen = cache.revision
        await store.txn(Txn(success=(Delete(KeyRange(b"/pods/a")),)))
        await store.compact(await put(store, b="2"))
        latest = await put(store, c="1")
        task = asyncio.create_task(cache.run())
        await asyncio.wait_for(cache.wait_until(latest), WAIT_S_MAX)
        assert {entry.row.key: entry.view for entry in cache.entries()} == {
            b"/pods/b": "2",
            b"/pods/c": "1",
        }
        with pytest.raises(Compacted):
            await anext(cache.watch(seen))
        task.cancel()
        await asyncio.wait([task])


class RecordingStore(DelegatingStore):
    """A store that records the size of each response."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.sizes: list[int] = []

    async def range(self, request: RangeRequest) -> RangeResult:
        page = await super().range(request)
        self.sizes.append(sum(len(row.value) for row in page.kvs))
        return page


async def test_large_objects_are_read_in_small_pages() -> None:
    """500 objects were read at once, of any size: up to 750 MB in one response."""
    async with embedded() as store:
        for number in range(20):
            await put(store, **{f"{number:02}": "x" * 200_000})
        recording = RecordingStore(store)
        async with cached(recording) as cache:
            assert len(cache) == 20
        assert max(recording.sizes) <= 4 * 200_000


async def test_versions_with_equal_views_share_one() -> None:
    """The history had a copy of an object's labels and owners for each change of its status."""
    async with embedded() as store, cached(store) as cache:
        seen = cache.revision
        await put(store, a="web")
        revision = await put(store, a="web")
        await asyncio.wait_for(cache.wait_until(revision), WAIT_S_MAX)
        _, again = cache.changes_between(seen, revision)
        assert again.before is not None
        assert again.after is not None
        assert again.after.row.version == 2
        assert again.after.view is again.before.view
        assert [entry.row.version for entry in cache.select("first", "w")] == [2]


def text_of_version(name: str, version: int) -> str:
    return f"{name} {version} " * 1_000


async def write_versions(store: Store, cache: Cache[int], versions: range) -> None:
    for version in versions:
        revision = await put(store, **{name: text_of_version(name, version) for name in "abc"})
        await asyncio.wait_for(cache.wait_until(revision), WAIT_S_MAX)


async def test_a_history_has_all_replaced_values_in_a_fraction_of_their_size() -> None:
    async with embedded() as store:
        cache = Cache(store, KEYS, view=lambda row: row.version % 2)
        task = asyncio.create_task(cache.run())
        await asyncio.wait_for(cache.wait_until_loaded(), WAIT_S_MAX)
        seen = cache.revision
        await write_versions(store, cache, range(50))
        tracemalloc.start()
        try:
            await write_versions(store, cache, range(50, 250))
            kept_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        await cancel_and_wait(task)
    assert kept_bytes < 200 * 3 * len(text_of_version("a", 100)) / 3
    texts = [text_of_version(name, version).encode() for version in range(250) for name in "abc"]
    events = await anext(cache.watch(seen))
    assert [event.after.row.value for event in events if event.after] == texts
    assert [event.before.row.value for event in events if event.before] == texts[:-3]
    assert sum(event.size_bytes for event in events) == sum(map(len, texts + texts[:-3]))


@pytest.mark.parametrize("is_listed", [True, False])
async def test_similar_objects_take_a_fraction_of_their_size(*, is_listed: bool) -> None:
    """No value is compressible alone, as much of a pod is not."""
    shared = random.Random(0).randbytes(2_000).hex()  # noqa: S311 - test data
    values = {f"{number:03}": f"{number} {shared}" for number in range(1_000)}

    async def write_all() -> Revision:
        return max([await put(store, **{name: value}) for name, value in values.items()])

    async with embedded() as store:
        cache = Cache(store, KEYS, view=lambda _: None)
        revision = await write_all() if is_listed else Revision(1)
        tracemalloc.start()
        try:
            task = asyncio.create_task(cache.run())
            await asyncio.wait_for(cache.wait_until(revision), WAIT_S_MAX)
            if not is_listed:
                await asyncio.wait_for(cache.wait_until(await write_all()), WAIT_S_MAX)
            kept_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        await cancel_and_wait(task)
        stored = (await store.range(RangeRequest(range=KEYS))).kvs
    assert kept_bytes < sum(map(len, values.values())) / 2
    assert sorted((entry.row for entry in cache.entries()), key=lambda row: row.key) == list(stored)


def test_a_compressed_row_behaves_like_the_plain_one() -> None:
    noise = random.Random(0).randbytes(1_000)  # noqa: S311 - test data
    rows = [
        KeyValue(b"/pods/a", value, Revision(2), Revision(3), 2, LeaseId(7))
        for value in (b"large " * 100_000, b"small " * 200, noise, b"tiny")
    ]
    entries, compressor = [Entry(row, None) for row in rows], EntryCompressor[None]()
    for entry in entries:
        compressor.add(entry)
    compressor.compress_full_batch()
    assert [entry.row is row for entry, row in zip(entries, rows, strict=True)] == [
        False,
        False,
        True,
        True,
    ]
    for entry, row in zip(entries, rows, strict=True):
        assert (entry.row, row, hash(entry.row)) == (row, entry.row, hash(row))
        assert (entry.row.value_size, repr(entry.row)) == (len(row.value), repr(row))
        assert not entry.row != row  # noqa: SIM202 - the operator under test
        for change in ({"value": b"other"}, {"value": b""}, {"mod_revision": 9}):
            assert replace(entry.row, **change) == replace(row, **change) != entry.row


async def test_a_handler_gets_missed_and_later_changes_until_it_fails() -> None:
    """Its error is raised in its own task, and the cache goes on."""
    views: list[str] = []

    def handle(events: Sequence[CacheEvent[str]]) -> None:
        views.extend(event.after.view for event in events if event.after)
        if "bad" in views:
            raise ValueError("a defect of the handler")

    async with embedded() as store, cached(store) as cache:
        seen = cache.revision
        await asyncio.wait_for(cache.wait_until(await put(store, a="missed")), WAIT_S_MAX)
        handler = asyncio.create_task(cache.run_handler(seen, handle))
        for text in ("later", "bad", "unseen"):
            await asyncio.wait_for(cache.wait_until(await put(store, a=text)), WAIT_S_MAX)
        with pytest.raises(ValueError, match="a defect of the handler"):
            await asyncio.wait_for(handler, WAIT_S_MAX)
        assert views == ["missed", "later", "bad"]


async def test_a_handler_ends_when_the_cache_reloads() -> None:
    history: CacheHistory[str] = CacheHistory()
    handler = asyncio.create_task(history.run_handler(Revision(0), lambda _: None))
    await asyncio.sleep(0)
    history.restart(Revision(10))
    with pytest.raises(Compacted):
        await asyncio.wait_for(handler, WAIT_S_MAX)


async def test_an_informer_lists_a_cache_in_the_order_of_its_keys() -> None:
    """Queued workflows and notifications start in that order."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        await put(store, b="b", c="c")
        async with cached(store) as cache:
            await cache.wait_until(await put(store, a="a"))
            batches = asyncio.Queue()
            informer = tasks.create_task(list_and_watch(cache, batches.put_nowait))
            assert [entry.view for _, entry in await batches.get()] == ["a", "b", "c"]
            informer.cancel()
