"""A snapshot does not fill its disk."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.archives.location.directory import DirectoryLocation
from decube.kit.disk_reserve import NoSpace
from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.service import SnapshotDraft, Snapshots
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("mounts")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)


async def test_only_a_small_snapshot_may_use_the_reserve(disk: Path) -> None:
    (disk / "other").write_bytes(bytes(3800 << 10))
    async with embedded() as store:
        index = SnapshotIndex(DirectoryLocation(disk))
        service = Snapshots(SnapshotDependencies(source=store, index=index), SnapshotOptions())
        small = await service.create(SnapshotDraft())
        await store.txn(Txn(success=(Put(b"key", os.urandom(150 << 10)),)))
        with pytest.raises(NoSpace, match="delete snapshots"):
            await service.create(SnapshotDraft())
        assert await index.ids() == [small.id]
