"""A backup that is cut off by `kill -9` does not exist, and several managers can delete at once."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

from tests.support.etcd.backups import backups_in, create, database, sent
from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.archives.index import ManifestIndex
from decube.archives.location.directory import DirectoryLocation
from decube.etcd_clusters.backups.locations import FOLDER
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.etcd_clusters.backups.service import (
    ABANDONED_LOCALLY_AFTER_S,
    BackupOptions,
    BackupService,
    BackupStore,
)
from decube.etcd_clusters.process.binary import EtcdBinary, Version
from decube.etcd_clusters.process.etcd_process import EtcdProcess
from decube.kit.clock import ManualClock

DATABASE = database()
CREATE_FOREVER = """
import asyncio, pathlib, sys
from tests.support.etcd.backups import backups_in, database

async def endless():
    yield database()
    while True:
        yield bytes(1 << 20)
        await asyncio.sleep(0.001)

backups = backups_in(pathlib.Path(sys.argv[1]), compression=False)
asyncio.run(backups.create(endless(), revision=9, cluster_id="", etcd_version=""))
"""


async def test_a_killed_manager_leaves_no_backup(tmp_path: Path) -> None:
    clock = ManualClock()
    index = ManifestIndex(DirectoryLocation(tmp_path), BACKUP_FORMAT, FOLDER)
    backups = BackupService(
        BackupStore(index, is_own=True), BackupOptions(scratch=tmp_path, clock=clock)
    )
    before = await create(backups, DATABASE)

    def has_a_chunk() -> bool:
        chunks = [path for path in tmp_path.rglob("chunk-0") if before.id not in str(path)]
        return bool(chunks)

    with subprocess.Popen(  # noqa: ASYNC220 - nothing else runs in this loop
        [sys.executable, "-c", CREATE_FOREVER, str(tmp_path)]
    ) as manager:
        wait_until(has_a_chunk, "the first chunk is complete")
        manager.kill()
    assert await backups.newest() == before
    assert await backups.prune() == 0
    await clock.advance(ABANDONED_LOCALLY_AFTER_S)
    assert await backups.prune() == 1
    assert not has_a_chunk()
    assert list(await backups.list()) == [before]


async def test_managers_that_delete_at_once_leave_the_newest(tmp_path: Path) -> None:
    """For a moment after an election, two leaders can work."""
    first, second, reader = (backups_in(tmp_path, retention_count=2) for _ in range(3))
    newest = await create(first, DATABASE)
    for _ in range(20):
        fetching = reader.fetch(newest, tmp_path / "file")
        created, *_ = await asyncio.gather(
            create(first, DATABASE), first.prune(), second.prune(), second.list(), fetching
        )
        assert (tmp_path / "file").read_bytes() == sent(DATABASE)
        newest = created
    await asyncio.gather(first.prune(), second.prune())
    found = await reader.list()
    assert found[0] == newest
    assert len(found) == 2


async def test_the_standalone_etcd_of_a_killed_manager_is_stopped(tmp_path: Path) -> None:
    """After a kill during a backup without quorum, it ran for ever on its copy of the data."""
    with managed_cluster(tmp_path) as cluster:
        machine = cluster.machines[0]
        copy = machine.directory / "manager" / "lone-member"
        copy.mkdir(parents=True)
        orphan = EtcdProcess.start(EtcdBinary(Path("/bin/sleep"), Version(3, 7)), ["1000"], copy)
        try:
            cluster.start(machine)
            wait_until(lambda: machine.logged("found 1 of 3 machines"), "the next manager runs")
            assert not copy.exists()
            await asyncio.wait_for(orphan.wait(), WAIT_S_MAX)
        finally:
            await orphan.stop()
