"""Snapshots that anybody can create never displace others."""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.archives.location.directory import DirectoryLocation
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, Exhausted, NotFound, Unauthenticated
from decube.snapshots.anonymous import AnonymousLimits
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.service import SnapshotDraft, Snapshots
from decube.snapshots.tasks.schedule import SchedulePlan, SnapshotSchedule
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

ANONYMOUS = SnapshotDraft(name="nightly", anonymous=True)
LIMITS = AnonymousLimits(count_max=2, bytes_max=1 << 30)


class SlowDirectory(DirectoryLocation):
    """A directory in which the next read of a chunk can wait."""

    gate: asyncio.Barrier | None = None

    async def read(self, key: str, offset: int, length: int) -> bytes:
        if "chunk" in key and (gate := self.gate):
            self.gate = None
            await gate.wait()
            await gate.wait()
        return await super().read(key, offset, length)


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        await opened.txn(Txn(success=(Put(b"key", b"value"),)))
        yield opened


@pytest.fixture
def location(tmp_path: Path) -> SlowDirectory:
    return SlowDirectory(tmp_path)


def service_of(
    store: Store, location: DirectoryLocation, limits: AnonymousLimits = LIMITS
) -> Snapshots:
    dependencies = SnapshotDependencies(source=store, index=SnapshotIndex(location))
    return Snapshots(dependencies, SnapshotOptions(anonymous=limits))


async def test_the_limit_rejects_and_deletes_nothing(store: Store, location: SlowDirectory) -> None:
    service = service_of(store, location)
    ids = [(await service.create(draft)).id for draft in (ANONYMOUS, SnapshotDraft(), ANONYMOUS)]
    restarted = service_of(store, location)
    with pytest.raises(Unauthenticated, match="anonymous_count_max allows 2"):
        await restarted.create(ANONYMOUS)
    assert set(await service.index.ids()) == set(ids)
    await restarted.delete(ids[0])
    assert (await restarted.create(ANONYMOUS)).anonymous is True


async def test_only_age_makes_room(store: Store, location: SlowDirectory) -> None:
    clock, day_s = ManualClock(), 24 * 3600
    dependencies = SnapshotDependencies(source=store, index=SnapshotIndex(location), clock=clock)
    limits = replace(LIMITS, count_max=3, retention_s=3 * day_s)
    service = Snapshots(dependencies, SnapshotOptions(anonymous=limits))
    trusted, nightly = (await service.create(SnapshotDraft())).id, []
    for _ in range(6):
        await clock.advance(day_s)
        nightly.append((await service.create(ANONYMOUS)).id)
    with pytest.raises(Unauthenticated):
        await service.create(ANONYMOUS)
    assert set(await service.index.ids()) == {trusted, *nightly[-3:]}

    await clock.advance(100 * day_s)
    for exceeded in (replace(limits, bytes_max=1), replace(limits, count_max=0)):
        with pytest.raises(Unauthenticated):
            await Snapshots(dependencies, SnapshotOptions(anonymous=exceeded)).create(ANONYMOUS)
    assert set(await service.index.ids()) == {trusted, *nightly[-3:]}


async def test_another_store_has_its_own_limit(store: Store, location: SlowDirectory) -> None:
    limits = replace(LIMITS, retention_s=0)
    async with embedded() as other:
        for source in (other, store):
            for _ in range(3):
                await service_of(source, location, limits).create(ANONYMOUS)
    assert len(await SnapshotIndex(location).ids()) == 4


async def test_a_page_of_them_hides_no_backup(store: Store, location: SlowDirectory) -> None:
    """The list of problems reads one such page, and missed a failed or damaged snapshot."""
    service = service_of(store, location)
    ids = [(await service.create(draft)).id for draft in (SnapshotDraft(), ANONYMOUS, ANONYMOUS)]
    assert ids[0] in [view.id for view in (await service.list_own(2)).snapshots]


async def test_concurrent_requests_keep_the_limit(store: Store, location: SlowDirectory) -> None:
    service = service_of(store, location)
    for _ in range(4):
        requests = (service.create(ANONYMOUS) for _ in range(20))
        await asyncio.gather(*requests, return_exceptions=True)
    assert len(await service.index.ids()) == 2


async def test_room_stays_for_others(store: Store, location: SlowDirectory, tmp_path: Path) -> None:
    store_bytes = (await store.status()).db_size_in_use_bytes
    small = service_of(store, location, replace(LIMITS, bytes_max=store_bytes))
    await small.create(ANONYMOUS)
    with pytest.raises(Unauthenticated, match="anonymous_bytes_max"):
        await small.create(ANONYMOUS)
    filling = shutil.disk_usage(tmp_path).total // store_bytes
    limits = replace(LIMITS, directory=tmp_path / "new", scheduled_count=filling)
    crowded = service_of(store, location, limits)
    with pytest.raises(Unauthenticated, match="free space of the disk is reserved"):
        await crowded.create(ANONYMOUS)
    await crowded.create(SnapshotDraft())


async def test_a_name_prefers_other_snapshots(store: Store, location: SlowDirectory) -> None:
    service = service_of(store, location)
    anonymous = await service.create(ANONYMOUS)
    assert await service.find("nightly") == anonymous.id
    trusted = await service.create(SnapshotDraft(name="nightly"))
    await service.create(ANONYMOUS)
    assert await service.find("nightly") == trusted.id


async def test_a_creation_is_in_nobodys_way(store: Store, location: SlowDirectory) -> None:
    service = service_of(store, location)
    _, anonymous = await service.admit(ANONYMOUS)
    _, scheduled = service.begin(SnapshotDraft(kind="automatic"))
    with pytest.raises(Conflict):
        await service.admit(ANONYMOUS)
    assert all(view.is_restorable for view in await asyncio.gather(anonymous, scheduled))


async def test_a_verification_is_in_nobodys_way(store: Store, location: SlowDirectory) -> None:
    service = service_of(store, location)
    snapshot = await service.create(SnapshotDraft())
    gate = location.gate = asyncio.Barrier(2)
    verifying = asyncio.create_task(service.verify(snapshot.id, anonymous=True))
    await gate.wait()
    with pytest.raises(Exhausted):
        await service.verify(snapshot.id, anonymous=True)
    results = await asyncio.gather(*(service.verify(snapshot.id) for _ in range(4)))
    assert all(result.valid for result in results)
    assert await service.delete(snapshot.id)
    await gate.wait()
    with pytest.raises(NotFound):
        await verifying


async def test_the_schedule_does_not_rely_on_one(store: Store, location: SlowDirectory) -> None:
    clock = ManualClock()
    dependencies = SnapshotDependencies(source=store, index=SnapshotIndex(location), clock=clock)
    service = Snapshots(dependencies, SnapshotOptions(anonymous=LIMITS))
    await service.create(ANONYMOUS)
    plan = SchedulePlan(interval_s=60, retention_count=1)
    running = asyncio.create_task(SnapshotSchedule(service, store, plan, clock=clock).run())
    async with asyncio.timeout(60):
        for _ in range(10):
            await clock.advance(30)
            while not clock.sleepers:  # noqa: ASYNC110 - the clock has no event
                await asyncio.sleep(0)
    running.cancel()
    kinds = sorted(view.kind for view in (await service.list()).snapshots)
    assert kinds == ["automatic", "manual"]
