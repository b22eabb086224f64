"""Snapshots that version 0.1.0 wrote can be restored."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest
from tests.support.store.backends import embedded

from decube.archives.location.directory import DirectoryLocation
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.service import Snapshots
from decube.store.types import KeyRange, RangeRequest

RELEASED = Path(__file__).parent / "released_0_1_0"


@pytest.mark.parametrize("name", ["plain", "zstd", "age"])
async def test_a_released_snapshot_is_restored(tmp_path: Path, name: str) -> None:
    await asyncio.to_thread(shutil.copytree, RELEASED, tmp_path, dirs_exist_ok=True)
    async with embedded() as store:
        service = Snapshots(
            SnapshotDependencies(
                source=store,
                index=SnapshotIndex(DirectoryLocation(tmp_path)),
                restore=store.restore,
            ),
            SnapshotOptions(identity_file=str(tmp_path / "key.txt")),
        )
        snapshot = await service.get(name)
        assert (snapshot.metadata, snapshot.etcd_revision) == ({"by": "f73360d"}, "4")
        assert (await service.verify(name)).image_checked
        await service.restore(name)
        found = await store.range(RangeRequest(range=KeyRange(b"/released/", b"/released0")))
        assert [entry.value for entry in found.kvs] == [b"value 0", b"value 1", b"value 2"]
        await service.close()
