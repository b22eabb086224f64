"""Scheduled snapshots are created, deleted and tried again after failures."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec
import pytest
from prometheus_client import CollectorRegistry
from tests.support.store.backends import embedded
from tests.support.store.snapshots import stream
from tests.support.waiting import WAIT_S_MAX

from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.earlier import CombinedLocation, EarlierLocation
from decube.kit.clock import ManualClock
from decube.kit.errors import Denied, Unavailable
from decube.kit.ids import SequentialIds
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.metrics import SnapshotMetrics
from decube.snapshots.problems import BackupState, find_failed_backup
from decube.snapshots.service import SnapshotDraft, Snapshots
from decube.snapshots.tasks.schedule import FIRST_DELAY_S, SchedulePlan, SnapshotSchedule
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence
    from pathlib import Path

    from decube.store.protocol import Store

HOUR_S = 3600.0
PLAN = SchedulePlan(interval_s=HOUR_S, retention_count=2)


class FlakyDirectory(DirectoryLocation):
    """A directory that can be unavailable, reject deletions, or delay the reads of chunks."""

    unavailable = False
    is_append_only = False
    foreign_id = "none"

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.may_read = asyncio.Event()
        self.may_read.set()
        self.has_waited = False

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        if self.unavailable:
            raise Unavailable(f"{self.url} is unavailable")
        await super().write(key, pieces)

    async def delete(self, keys: Sequence[str]) -> None:
        if self.is_append_only:
            raise Denied(f"cannot delete {self.url}/{keys[0]}")
        await super().delete(keys)

    async def read(self, key: str, offset: int, length: int) -> bytes:
        if self.foreign_id in key:
            raise Denied(f"cannot read {key}: permission denied")
        if "chunk" in key:
            self.has_waited |= not self.may_read.is_set()
            await self.may_read.wait()
        return await super().read(key, offset, length)


@dataclass
class Scene:
    clock: ManualClock
    location: FlakyDirectory
    store: Store
    service: Snapshots
    metrics: CollectorRegistry
    running: asyncio.Task[None] | None = None
    leads: bool = True

    def service_of(self, clock: ManualClock) -> Snapshots:
        return Snapshots(
            SnapshotDependencies(
                source=self.store,
                index=SnapshotIndex(self.location),
                clock=clock,
                ids=SequentialIds(),
            ),
            SnapshotOptions(tool_version="test"),
        )

    async def write(self, value: str) -> None:
        await self.store.txn(Txn(success=(Put(b"key", value.encode()),)))

    def start(self, plan: SchedulePlan = PLAN) -> SnapshotSchedule:
        schedule = SnapshotSchedule(self.service, self.store, plan, lambda: self.leads, self.clock)
        self.running = asyncio.create_task(schedule.run())
        return schedule

    async def pass_time(self, seconds: float) -> None:
        """Advance the clock in steps, so that the schedule can do its work in between."""
        await self.wait_until(lambda: self.clock.sleepers > 0)
        for _ in range(int(seconds // 60)):
            await self.clock.advance(60)
            await self.wait_until(lambda: self.clock.sleepers > 0)

    async def wait_until(self, holds: Callable[[], bool]) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while not holds():
                if self.running is not None and self.running.done():
                    self.running.result()
                await asyncio.sleep(0)

    async def kinds(self) -> list[str]:
        return [snapshot.kind for snapshot in (await self.service.list()).snapshots]

    async def revisions(self) -> set[str]:
        return {snapshot.etcd_revision for snapshot in (await self.service.list()).snapshots}

    def count(self, result: str) -> float:
        labels = {"result": result}
        return self.metrics.get_sample_value("decube_snapshots_total", labels) or 0.0


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    async with scene_in(tmp_path) as made:
        yield made


@asynccontextmanager
async def scene_in(folder: Path) -> AsyncIterator[Scene]:
    clock, location, metrics = ManualClock(), FlakyDirectory(folder), CollectorRegistry()
    async with embedded() as store:
        service = Snapshots(
            SnapshotDependencies(
                source=store,
                index=SnapshotIndex(location),
                metrics=SnapshotMetrics(metrics),
                clock=clock,
                ids=SequentialIds(),
            ),
            SnapshotOptions(tool_version="test"),
        )
        made = Scene(clock, location, store, service, metrics)
        try:
            yield made
        finally:
            if made.running is not None:
                made.running.cancel()
                await asyncio.wait([made.running])
            await service.close()


async def test_a_snapshot_is_created_every_interval(scene: Scene) -> None:
    scene.start()
    await scene.write("a")
    await scene.pass_time(0.8 * HOUR_S)
    assert await scene.kinds() == []
    await scene.pass_time(0.3 * HOUR_S)
    assert await scene.kinds() == ["automatic"]
    await scene.write("b")
    await scene.pass_time(1.1 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 2


async def test_an_installation_gets_its_first_snapshot_soon(scene: Scene) -> None:
    """It had none for an hour."""
    scene.start(replace(PLAN, first_delay_s=lambda: FIRST_DELAY_S))
    await scene.pass_time(60)
    assert await scene.kinds() == ["automatic"]
    await scene.write("a")
    await scene.pass_time(0.5 * HOUR_S)
    assert await scene.kinds() == ["automatic"]


async def test_a_new_location_gets_a_snapshot_at_once(scene: Scene, tmp_path: Path) -> None:
    """It stayed empty until the next interval."""
    await scene.service.create(SnapshotDraft(kind="automatic"))
    schedule = scene.start()
    await scene.pass_time(60)
    new = DirectoryLocation(tmp_path / "new")
    scene.service.index.location = CombinedLocation(new, [EarlierLocation(scene.location, "old")])
    schedule.use(replace(PLAN, location_changed_at=scene.clock.now()))
    await scene.wait_until(lambda: any(tmp_path.glob("new/snapshots/*/manifest.json")))


async def test_snapshots_after_backups_displace_no_scheduled_one(scene: Scene) -> None:
    schedule = scene.start()
    await scene.pass_time(1.2 * HOUR_S)
    for value in "abc":
        await scene.write(value)
        schedule.follow_backups()
        await scene.pass_time(120)
    assert await scene.revisions() == {"1", "4"}


async def test_a_copied_machine_does_not_count_the_snapshots_of_its_original(
    scene: Scene, tmp_path: Path
) -> None:
    """They kept coming in its earlier location, so none of its own was ever due."""
    original, own = scene.service_of(scene.clock), DirectoryLocation(tmp_path / "copy")
    scene.service.index.location = CombinedLocation(own, [EarlierLocation(scene.location, "old")])
    await original.create(SnapshotDraft(kind="automatic"))
    changed_at = scene.clock.now() - timedelta(days=2)
    scene.start(SchedulePlan(interval_s=HOUR_S, retention_count=1, location_changed_at=changed_at))
    await scene.pass_time(1.2 * HOUR_S)
    assert len(await own.list_folders("snapshots")) == 1
    assert len(await scene.location.list_folders("snapshots")) == 1


async def test_a_revision_with_a_snapshot_gets_no_second_one(scene: Scene) -> None:
    scene.start()
    await scene.write("a")
    await scene.pass_time(3.5 * HOUR_S)
    assert await scene.kinds() == ["automatic"]
    assert scene.count("skipped") >= 1
    await scene.write("b")
    await scene.pass_time(1.2 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 2


@pytest.mark.parametrize("damage", ["deleted", "truncated"])
async def test_an_incomplete_snapshot_is_replaced(scene: Scene, damage: str) -> None:
    """An idle store never got another snapshot after its only one had lost a chunk."""
    first = await scene.service.create(SnapshotDraft(kind="automatic"))
    chunk = f"{scene.service.index.folder(first.id)}/chunk-0"
    await scene.location.delete([chunk])
    if damage == "truncated":
        await scene.location.write(chunk, stream(b"x"))
    scene.start()
    await scene.pass_time(3.5 * HOUR_S)
    new, old = (await scene.service.list()).snapshots
    assert (await scene.service.verify(new.id)).valid
    assert "chunk-0" in old.error


async def test_a_snapshot_that_failed_verification_is_no_backup(scene: Scene) -> None:
    """It counted as having all writes, and retention deleted an intact one in its favour."""

    async def backups() -> tuple[str | None, list[str]]:
        state = BackupState((await scene.service.list()).snapshots, None, 0, scene.clock.now())
        reasons = [problem.reason for problem in find_failed_backup(state)]
        return state.newest.id if state.newest else None, reasons

    intact = await scene.service.create(SnapshotDraft(kind="automatic"))
    await scene.write("a")
    await scene.clock.advance(60)
    damaged = await scene.service.create(SnapshotDraft(kind="automatic"))
    chunk = f"{scene.service.index.folder(damaged.id)}/chunk-0"
    content = await scene.location.read(chunk, 0, damaged.stored_bytes)
    await scene.location.write(chunk, stream(content[::-1]))
    assert not (await scene.service.verify(damaged.id)).valid
    assert await backups() == (intact.id, ["BackupDamaged"])

    scene.start()
    await scene.pass_time(1.2 * HOUR_S)
    new, *older = await scene.service.index.ids()
    assert older == [damaged.id, intact.id]
    assert await backups() == (new, [])

    await scene.location.write(chunk, stream(content))
    assert (await scene.service.verify(damaged.id)).valid
    assert not (await scene.service.get(damaged.id)).error


async def test_a_manual_snapshot_replaces_an_automatic_one_of_the_same_revision(
    scene: Scene,
) -> None:
    await scene.write("a")
    await scene.service.create(SnapshotDraft())
    scene.start()
    await scene.pass_time(1.2 * HOUR_S)
    assert await scene.kinds() == ["manual"]


async def test_only_automatic_snapshots_are_deleted_by_the_schedule(scene: Scene) -> None:
    await scene.write("0")
    await scene.service.create(SnapshotDraft(name="stays"))
    scene.start()
    for number in range(1, 5):
        await scene.write(str(number))
        await scene.pass_time(1.1 * HOUR_S)
    listed = (await scene.service.list()).snapshots
    assert [snapshot.kind for snapshot in listed] == ["automatic", "automatic", "manual"]
    assert scene.metrics.get_sample_value("decube_snapshots_size_bytes")
    assert listed[0].etcd_revision == "6"


async def test_an_old_snapshot_that_is_being_read_is_deleted_later(
    scene: Scene,
) -> None:
    scene.start()
    for number in range(2):
        await scene.write(str(number))
        await scene.pass_time(1.1 * HOUR_S)
    oldest = (await scene.service.list()).snapshots[-1]
    scene.location.may_read.clear()
    verifying = asyncio.create_task(scene.service.verify(oldest.id))
    await scene.wait_until(lambda: scene.location.has_waited)
    await scene.write("2")
    await scene.pass_time(1.1 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 3
    assert scene.count("failed") == 0
    scene.location.may_read.set()
    assert (await verifying).valid
    await scene.write("3")
    await scene.pass_time(1.1 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 2


async def test_a_restart_does_not_restart_the_interval(scene: Scene) -> None:
    await scene.write("a")
    await scene.service.create(SnapshotDraft(kind="automatic"))
    await scene.write("b")
    await scene.clock.advance(0.95 * HOUR_S)
    scene.start()
    await scene.pass_time(0.1 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 2


async def test_only_the_leader_creates_snapshots(scene: Scene) -> None:
    scene.leads = False
    scene.start()
    await scene.write("a")
    await scene.pass_time(2 * HOUR_S)
    assert await scene.kinds() == []
    scene.leads = True
    await scene.pass_time(120)
    assert await scene.kinds() == ["automatic"]


async def test_a_failing_location_is_tried_again_and_counted(scene: Scene) -> None:
    scene.location.unavailable = True
    scene.start()
    await scene.write("a")
    await scene.pass_time(1.2 * HOUR_S)
    assert scene.count("failed") >= 2
    assert scene.count("completed") == 0
    scene.location.unavailable = False
    await scene.pass_time(700)
    assert scene.count("completed") == 1
    assert [snapshot.status for snapshot in (await scene.service.list()).snapshots].count(
        "completed"
    ) == 1


async def test_a_snapshot_of_another_user_does_not_stop_the_schedule(scene: Scene) -> None:
    """After root had unpacked one archive in the location, no snapshot was created or listed."""
    scene.location.foreign_id = (await scene.service.create(SnapshotDraft())).id
    scene.start()
    await scene.pass_time(1.5 * HOUR_S)
    assert scene.count("completed") == 2
    assert (await scene.service.list()).unreadable == 1


async def test_without_an_interval_only_unfinished_snapshots_are_removed(scene: Scene) -> None:
    await scene.location.write("snapshots/snap-20250131T120000000Z-1f2e3d4c/chunk-0", stream(b"x"))
    await scene.write("a")
    scene.start(SchedulePlan(interval_s=None, exclusive=True))
    await scene.pass_time(60)
    assert await scene.service.index.ids() == []
    await scene.pass_time(3 * HOUR_S)
    assert await scene.kinds() == []


async def test_snapshots_are_created_where_unfinished_ones_cannot_be_deleted(scene: Scene) -> None:
    """With keys that may not delete, one interrupted snapshot prevented all later ones."""
    await scene.location.write("snapshots/snap-20250131T120000000Z-1f2e3d4c/chunk-0", stream(b"x"))
    scene.location.is_append_only = True
    scene.start(SchedulePlan(interval_s=HOUR_S, exclusive=True))
    await scene.write("a")
    await scene.pass_time(1.2 * HOUR_S)
    assert await scene.kinds() == ["automatic"]
    assert scene.count("failed") == 0


async def test_old_snapshots_that_cannot_be_deleted_are_no_failure(scene: Scene) -> None:
    """With keys that may not delete, each new snapshot also counted as a failed one."""
    scene.location.is_append_only = True
    scene.start()
    for number in range(4):
        await scene.write(str(number))
        await scene.pass_time(1.1 * HOUR_S)
    assert await scene.kinds() == ["automatic"] * 4
    assert scene.count("failed") == 0


async def edit_manifest(scene: Scene, folder: Path, **fields: str) -> None:
    """Change fields in the manifest of the only snapshot."""
    (file,) = await asyncio.to_thread(lambda: list(folder.rglob("manifest.json")))
    manifest = msgspec.json.decode(file.read_bytes())
    file.write_bytes(msgspec.json.encode({**manifest, **fields}))
    await scene.write("news")


async def test_a_snapshot_from_the_future_does_not_delay_the_next(
    scene: Scene, tmp_path: Path
) -> None:
    await scene.service.create(SnapshotDraft(kind="automatic"))
    ahead = scene.clock.now() + timedelta(days=1000)
    await edit_manifest(scene, tmp_path, created_at=ahead.isoformat())
    scene.start()
    await scene.pass_time(2 * HOUR_S)
    assert len(await scene.kinds()) > 1


async def test_snapshots_of_another_store_are_ignored(scene: Scene, tmp_path: Path) -> None:
    other = await scene.service.create(SnapshotDraft(kind="automatic"))
    await edit_manifest(scene, tmp_path, cluster_id="00000000000000aa")
    scene.start()
    for value in "abcd":
        await scene.pass_time(2 * HOUR_S)
        await scene.write(value)
    ids = [snapshot.id for snapshot in (await scene.service.list()).snapshots]
    assert other.id in ids
    assert len(ids) == 1 + PLAN.retention_count


async def test_retention_keeps_new_snapshots_of_a_server_with_a_late_clock(scene: Scene) -> None:
    """The newest snapshot was deleted as the oldest if the server that took it had a late clock."""
    for value in "abc":
        await scene.write(value)
        await scene.service.create(SnapshotDraft(kind="automatic"))
        await scene.clock.advance(60)
    # The next leader's clock is a day late.
    scene.clock = ManualClock(scene.clock.now() - timedelta(days=1))
    scene.service = scene.service_of(scene.clock)
    scene.start(SchedulePlan(interval_s=HOUR_S, retention_count=2))
    for value in "de":
        await scene.write(value)
        await scene.pass_time(1.2 * HOUR_S)
    assert await scene.revisions() >= {"5", "6"}


async def test_retention_keeps_new_snapshots_of_a_restored_etcd(
    scene: Scene, tmp_path: Path
) -> None:
    """A restored etcd continues at a lower revision with the same cluster id.

    Each new snapshot was deleted one interval later, because the old ones had higher revisions.
    """
    await scene.write("before")
    for _ in range(PLAN.retention_count):
        await scene.service.create(SnapshotDraft(kind="automatic"))
        await scene.clock.advance(60)
    for number, file in enumerate(tmp_path.rglob("manifest.json")):  # noqa: ASYNC240 - a few files
        manifest = msgspec.json.decode(file.read_bytes())
        changed = {**manifest, "etcd_revision": str(1000 + number)}
        file.write_bytes(msgspec.json.encode(changed))
    scene.start()
    for value in "abcd":
        await scene.write(value)
        await scene.pass_time(1.2 * HOUR_S)
    assert await scene.revisions() == {"1001", "5", "6"}
