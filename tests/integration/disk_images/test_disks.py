"""Disk images on a small disk that fills, and on a node that lacks their programs."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.integration.disk_images.workloads import Workload
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.disks import small_disk
from tests.support.waiting import wait_until

from decube.kit.disk_reserve import read_disk

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Return a cluster whose volumes have a disk of their own, so that the server goes on."""
    with cluster_of_one(tmp_path) as running:
        (agent,) = running.agents
        agent.stop()
        with small_disk(storage_of(running), 2 << 30):
            agent.start()
            yield running
            agent.stop()


def storage_of(cluster: Cluster) -> Path:
    return cluster.agents[0].directory / "data" / "storage"


def test_a_growing_volume_that_runs_away_is_stopped_before_its_neighbour_fails(
    cluster: Cluster,
) -> None:
    neighbour = Workload(cluster, "neighbour").start("sized")
    pod = neighbour.pod()
    script = "while :; do head -c 4000000 /dev/zero >> /data/file; sleep 0.1; done"
    runaway = Workload(cluster, "runaway").start("growing", script=script)

    def is_held() -> bool:
        return "default/runaway: fills the disk" in cluster.kubectl("get", "node/one", "-ojson")

    wait_until(is_held, "the volume is held", 300)
    assert neighbour.run("echo works > /data/file; sync /data/file; cat /data/file") == "works\n"
    assert neighbour.pod() == pod
    os.truncate(runaway.files() / "file", 0)
    wait_until(lambda: not is_held(), "the disk has its space again")


def test_synced_files_outlast_a_disk_that_something_else_has_filled(cluster: Cluster) -> None:
    app, disk = Workload(cluster, "victim").start("sized"), storage_of(cluster)
    app.run("echo precious > /data/file; sync /data/file /data")
    with (disk / "Other").open("wb", buffering=0) as other, suppress(OSError):
        os.posix_fallocate(other.fileno(), 0, read_disk(disk).free.size_bytes)
        other.seek(0, os.SEEK_END)
        while other.write(bytes(4096)):
            pass
    write = "head -c 20000000 /dev/urandom > /data/new && sync /data/new /data && echo synced; :"
    assert "synced" not in app.run(write)
    (disk / "Other").unlink()

    def works() -> bool:
        with suppress(AssertionError):  # Its pod may be replaced meanwhile.
            return app.run(f"cat /data/file; {write}").split() == ["precious", "synced"]
        return False

    wait_until(works, "the volume can be written again")
