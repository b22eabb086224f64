"""The schedule of a real etcd's backups, after its location has lost, damaged or rejected some."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.support.etcd.backups import seconds
from tests.support.peers import etcd_of
from tests.support.waiting import wait_until_asleep

from decube.archives.index import ManifestIndex
from decube.archives.location.directory import DirectoryLocation
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.etcd_clusters.backups.schedule import BackupSchedule
from decube.etcd_clusters.backups.service import BackupOptions, BackupService, BackupStore
from decube.etcd_clusters.backups.settings import BackupSettings
from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
from decube.etcd_clusters.etcd_api.gateway import Gateway
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys
from decube.etcd_clusters.machine.binaries import EtcdBinaries
from decube.etcd_clusters.machine.context import ManagerContext
from decube.etcd_clusters.process.binary import Version
from decube.kit.clock import ManualClock
from decube.kit.errors import Damaged, Denied, Exhausted
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

HOUR_S = 3600


class LimitedDirectory(DirectoryLocation):
    """A directory that has room for some backups, and can reject deletions."""

    backups_max = 100
    is_append_only = False
    listings = 0

    async def list_folders(self, prefix: str) -> Sequence[str]:
        self.listings += 1
        return await super().list_folders(prefix)

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        if "chunk" in key and len(await super().list_folders("backups")) >= self.backups_max:
            raise Exhausted("no space left on device")
        await super().write(key, pieces)

    async def delete(self, keys: Sequence[str]) -> None:
        if self.is_append_only:
            raise Denied(f"cannot delete {keys[0]}")
        await super().delete(keys)


class Leader:
    """The machine of an etcd that leads, with an hourly schedule."""

    def __init__(self, directory: Path, url: str) -> None:
        self._directory, self._url = directory, url
        self._etcd = EtcdGatewayClient(Gateway())
        self._clock = ManualClock()
        self.location = LimitedDirectory(directory)

    @asynccontextmanager
    async def running(
        self, retention_count: int = 10, retention_age_s: float = 0, verify_interval_s: int = HOUR_S
    ) -> AsyncIterator[BackupSchedule]:
        """Run a schedule, whose first round has ended when the block begins."""
        parts: dict[str, Any] = dict.fromkeys(ManagerContext._fields) | {
            "options": SimpleNamespace(local_url=self._url),
            "binaries": await EtcdBinaries.find(Path(etcd_of("3.7")), ()),
            "etcd": self._etcd,
            "clock": self._clock,
        }
        backups = BackupService(
            BackupStore(ManifestIndex(self.location, BACKUP_FORMAT, "backups")),
            BackupOptions(
                scratch=self._directory,
                retention_count=retention_count,
                retention_age_s=retention_age_s,
                clock=self._clock,
            ),
        )
        settings = BackupSettings(
            interval=seconds(HOUR_S), verify_interval=seconds(verify_interval_s)
        )
        schedule = BackupSchedule(ManagerContext(**cast("Any", parts)), backups, settings)
        await self._clock.advance(1)
        task = asyncio.create_task(schedule.run())
        try:
            await wait_until_asleep(self._clock)
            yield schedule
        finally:
            await cancel_and_wait(task)

    async def pass_time(self, duration_s: float = HOUR_S, *, writes: bool = False) -> None:
        if writes:
            await SharedKeys(self._etcd, self._url).put(b"key", b"value")
        await self._clock.advance(duration_s)
        await wait_until_asleep(self._clock)

    def folders(self, file: str = "manifest.json") -> list[Path]:
        return sorted(path.parent for path in self._directory.glob(f"backups/*/{file}"))


@pytest.fixture
def leader(tmp_path: Path, fresh_etcd: Callable[[], str]) -> Leader:
    return Leader(tmp_path, f"http://{fresh_etcd()}")


async def test_a_damaged_manifest_does_not_prevent_new_backups(leader: Leader) -> None:
    """After a restart or an election, each round failed at the comparison with that backup."""
    async with leader.running():
        await leader.pass_time(writes=True)
    (leader.folders()[-1] / "manifest.json").write_text("{")
    async with leader.running() as schedule:
        assert len(leader.folders()) == 3
        assert schedule.problem == ""


async def test_a_deleted_backup_is_replaced_without_writes(leader: Leader) -> None:
    """After a rule of the bucket had expired it, a quiet cluster had none, and no problem."""
    async with leader.running():
        await leader.pass_time()
        (only,) = leader.folders()
        shutil.rmtree(only)
        await leader.pass_time()
        assert leader.folders("verified.json")


async def test_a_backup_that_fails_its_verification_is_replaced(leader: Leader) -> None:
    """It stayed the newest of a quiet cluster, and retention protected it as the verified one."""
    async with leader.running() as schedule:
        (damaged,) = leader.folders("verified.json")
        (damaged / "chunk-0").write_bytes(b"short")
        await leader.pass_time()
        assert "is damaged" in schedule.problem
        assert leader.folders("verified.json") == []
        await leader.pass_time()
        assert schedule.problem == ""
        assert leader.folders("verified.json") == [leader.folders()[1]]


@pytest.mark.parametrize("file", ["chunk-0", "manifest.json"])
async def test_an_intact_twin_does_not_excuse_a_damaged_backup(leader: Leader, file: str) -> None:
    """The damaged one stayed the newest, which failed each verification and each restore."""
    async with leader.running() as schedule:
        await leader.pass_time(1)
        await schedule.create()
        (leader.folders()[-1] / file).write_text("{")
        for _ in range(3):
            await leader.pass_time()
        assert schedule.problem == ""
        assert len(leader.folders()) == 3


async def test_a_failure_of_the_restore_tool_is_no_damage(leader: Leader) -> None:
    """A lack of memory or quota ended the protection of the last verified backup."""
    async with leader.running() as schedule:
        (backup,) = await schedule.backups.list()
        with pytest.raises(Damaged, match="status 1"):
            await schedule.backups.verify(backup, RestoreTool(Path("false"), Version(3, 7)))
        assert leader.folders("verified.json")


async def test_retention_keeps_an_intact_backup_beside_a_damaged_one(leader: Leader) -> None:
    """On a full disk, the last intact one expired, and only the damaged one stayed."""
    leader.location.backups_max = 2
    async with leader.running(retention_age_s=2.5 * HOUR_S) as schedule:
        await leader.pass_time(writes=True)
        intact, damaged = leader.folders()
        (intact / "verified.json").unlink()
        (damaged / "chunk-0").write_bytes(b"short")
        for _ in range(2):
            await leader.pass_time()
        assert "no space left" in schedule.problem
        assert intact in leader.folders()


async def test_retention_frees_a_full_disk(leader: Leader) -> None:
    """Only a new backup led to deletions, so a lower `retentionCount` had no effect."""
    leader.location.backups_max = 3
    async with leader.running() as schedule:
        for _ in range(3):
            await leader.pass_time(writes=True)
        assert "no space left" in schedule.problem
    async with leader.running(retention_count=1) as schedule:
        await leader.pass_time(60)
        assert schedule.problem == ""


async def test_rejected_deletions_change_neither_interval_nor_verification(leader: Leader) -> None:
    """A location that could not be pruned got a backup every minute, and none was verified."""
    leader.location.is_append_only = True
    async with leader.running(retention_count=1) as schedule:
        for _ in range(3):
            await leader.pass_time(writes=True)
        assert "cannot delete" in schedule.problem
        await leader.pass_time(60, writes=True)
        assert len(leader.folders()) == 4
        assert leader.folders("verified.json") == leader.folders()


async def test_a_backup_of_new_writes_needs_no_search_for_an_existing_one(leader: Leader) -> None:
    """Each round of a busy cluster read all manifests twice."""
    async with leader.running(verify_interval_s=0):
        before = leader.location.listings
        await leader.pass_time(writes=True)
        assert len(leader.folders()) == 2
        assert leader.location.listings - before == 1, "only retention lists the backups"
