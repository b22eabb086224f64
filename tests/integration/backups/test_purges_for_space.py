"""On a small disk that a server and its agent share, deleted volumes make room first."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_full_disk import MIB, cluster, condition, leave_spare, output_of
from tests.integration.backups.test_volumes import Application
from tests.support.tools import require
from tests.support.waiting import wait_until
from tests.unit.agent.volumes.test_trash import Node

from decube.kit.disk_reserve import read_disk

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

__all__ = ["cluster"]
pytestmark = pytest.mark.slow


def test_deleted_volumes_go_before_a_pod_or_a_backup_suffers(cluster: Cluster) -> None:
    app, storage = Application(cluster, "kept").start(), cluster.directory / "one/data/storage"
    for name in ("oldest", "older", "newest"):
        deleted = Application(cluster, name).start()
        with (deleted.files() / name).open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 150 * MIB)
        deleted.kubectl("delete", "pod/db", "pvc/data")
        wait_until(lambda: list(storage.glob(f"_deleted.*/{name}")), "its deletion")  # noqa: B023

    def remaining() -> set[str]:
        return {file.name for file in storage.glob("_deleted.*/*")}

    leave_spare(cluster, -120 * MIB)  # At once below the threshold of evictions.
    cluster.wait_for_event("one", "DeletedVolumePurged: .* oldest/data .* disk is low")
    wait_until(lambda: "DeletedVolumePurged" in cluster.kubectl("events", "-n", "oldest"), "it")
    assert remaining() == {"older", "newest"}
    (app.files() / "random").write_bytes(os.urandom(25 * MIB))
    app.backups.run("create")  # The server needs the room.
    assert remaining() == {"newest"}
    assert condition(cluster, "DiskPressure")["status"] == "False"
    app.wait_until_ready()
    assert "is erased" in output_of(cluster, "volumes", "remove", "newest/data", "--yes")


def test_no_deleted_volume_goes_for_a_backup_that_cannot_fit(cluster: Cluster) -> None:
    """The first backup of a large volume purged all deleted volumes, and then failed anyway."""
    (cluster.directory / "other-data").unlink(missing_ok=True)
    mistake = Application(cluster, "mistake").start()
    (mistake.files() / "precious").write_bytes(os.urandom(60 * MIB))
    mistake.kubectl("delete", "pod/db", "pvc/data")
    storage = cluster.directory / "one/data/storage"
    wait_until(lambda: list(storage.glob("_deleted.*/precious")), "its deletion")
    app = Application(cluster, "huge").start()
    for number in range(12):
        (app.files() / str(number)).write_bytes(os.urandom(100 * MIB))
    leave_spare(cluster, 500 * MIB)
    assert "does not fit" in app.backups.error("create")
    assert list(storage.glob("_deleted.*/precious"))


async def test_a_shortage_costs_only_one_volume_on_btrfs(tmp_path: Path) -> None:
    """It frees space half a minute after a deletion, and all volumes went meanwhile."""
    require("mounts")
    image, disk = tmp_path / "image", tmp_path / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(1024 * MIB)
    subprocess.run([require("mkfs.btrfs"), "-q", image], check=True)  # noqa: ASYNC221
    subprocess.run(["mount", "-o", "loop", image, disk], check=True)  # noqa: ASYNC221
    try:
        node = Node(disk)
        for name in ("old", "new"):
            await node.delete(name)
            (node.storage.root / f"_deleted.{name}/large").write_bytes(os.urandom(100 * MIB))
            await node.clock.advance(1)
        node.storage.sync_disk()
        measured = read_disk(disk)
        filling_bytes = measured.free.size_bytes - measured.reserve.size_bytes + 30 * MIB
        with (disk / "other-data").open("wb") as other:
            os.posix_fallocate(other.fileno(), 0, filling_bytes)
        node.storage.sync_disk()
        assert await node.files_after(1) == {"new"}
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)  # noqa: ASYNC221
