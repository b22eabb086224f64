"""An embedded store gets out of the alarm NOSPACE. It stayed until an operator disarmed it."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import TYPE_CHECKING

import pytest

from decube.daemon.maintenance.tasks.quota_recovery import QuotaRecovery
from decube.kit.errors import Compacted, Exhausted
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.quota import has_room
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

QUOTA = 1 << 20
VALUE = b"x" * 100_000


@asynccontextmanager
async def opened(directory: Path, quota_bytes: int, engine: str) -> AsyncIterator[EmbeddedStore]:
    options = EmbeddedOptions(
        log_dir=None if engine == "memory" else directory,
        values_on_disk=engine == "disk",
        quota_bytes=quota_bytes,
    )
    store = await EmbeddedStore.open(options)
    try:
        yield store
    finally:
        await store.close()


async def fill(store: EmbeddedStore) -> None:
    with suppress(Exhausted):
        for number in count():
            await store.txn(Txn(success=(Put(b"large/%d" % number, VALUE),)))
    assert await store.alarms()


async def delete_all(store: EmbeddedStore) -> None:
    await store.txn(Txn(success=(Delete(KeyRange.prefix(b"large/")),)))


async def has_history(store: EmbeddedStore) -> bool:
    try:
        await store.range(RangeRequest(range=KeyRange(b"large/0"), revision=Revision(2)))
    except Compacted:
        return False
    return True


@pytest.mark.parametrize("engine", ["memory", "log", "disk"])
async def test_deletions_are_enough(tmp_path: Path, engine: str) -> None:
    async with opened(tmp_path, QUOTA, engine) as store:
        recovery = QuotaRecovery(store, QUOTA, may_compact=True)
        await fill(store)
        await recovery.recover()
        assert await store.alarms()
        assert await has_history(store), "a compaction would not have helped"
        await delete_all(store)
        await recovery.recover()
        await store.txn(Txn(success=(Put(b"new", VALUE),)))


@pytest.mark.parametrize("higher", [10 * QUOTA, 0])
async def test_a_higher_quota_is_enough_and_keeps_the_history(tmp_path: Path, higher: int) -> None:
    async with opened(tmp_path, QUOTA, "log") as store:
        await fill(store)
    async with opened(tmp_path, higher, "log") as store:
        await QuotaRecovery(store, higher, may_compact=True).recover()
        assert not await store.alarms()
        assert await has_history(store)


async def test_recent_history_stays_if_older_history_makes_room(tmp_path: Path) -> None:
    async with opened(tmp_path, QUOTA, "memory") as store:
        await fill(store)
        await delete_all(store)
        for _ in range(1001):
            last = await store.txn(Txn(success=(Put(b"small", b""),), beyond_quota=True))
        await QuotaRecovery(store, QUOTA, may_compact=True).recover()
        assert not await store.alarms()
        recent = RangeRequest(range=KeyRange(b"small"), revision=Revision(last.revision - 1000))
        assert (await store.range(recent)).kvs


async def test_without_automatic_compaction_the_operator_compacts(tmp_path: Path) -> None:
    async with opened(tmp_path, QUOTA, "memory") as store:
        recovery = QuotaRecovery(store, QUOTA, may_compact=False)
        await fill(store)
        await delete_all(store)
        await recovery.recover()
        assert await has_history(store)
        await store.compact((await store.status()).revision, physical=True)
        await recovery.recover()
        assert not await store.alarms()


@pytest.mark.parametrize(("quota_mib", "needed_mib"), [(1, 0.25), (8, 1.5), (50, 1.5), (4000, 80)])
def test_room_is_a_share_of_the_quota_or_the_largest_request(
    quota_mib: int, needed_mib: float
) -> None:
    largest = int((quota_mib - needed_mib) * (1 << 20))
    assert has_room(largest, quota_mib << 20)
    assert not has_room(largest + 1, quota_mib << 20)
