"""A server and its agent share a small disk, which backups, restores and volumes would fill."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.backups.test_volumes import Application
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kit.disk_reserve import read_disk

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.slow
MIB = 1 << 20


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    require("mounts")
    outside, directory = tmp_path_factory.mktemp("image"), tmp_path_factory.mktemp("disk")
    image = outside / "ext4"
    subprocess.run([require("mkfs.ext4"), "-q", "-m0", "-J", "size=16", image, "4G"], check=True)
    subprocess.run(["mount", "-o", "loop,noinit_itable", image, directory], check=True)
    try:
        with restic_on_path(outside), cluster_of_one(directory) as running:
            yield running
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)
        image.unlink()


@pytest.fixture(autouse=True)
def _free_the_disk(cluster: Cluster) -> Iterator[None]:
    yield
    (cluster.directory / "other-data").unlink(missing_ok=True)


def leave_spare(cluster: Cluster, spare_bytes: int) -> None:
    """Fill the disk with other data, until it has this much beyond its reserve."""
    (file := cluster.directory / "other-data").unlink(missing_ok=True)
    os.sync()
    disk = read_disk(cluster.directory)
    with file.open("wb") as other:
        size_bytes = disk.free.size_bytes - disk.reserve.size_bytes - spare_bytes
        os.posix_fallocate(other.fileno(), 0, size_bytes)


def output_of(cluster: Cluster, *arguments: str) -> str:
    done = logged_in(cluster, "cluster-admin")(*arguments)  # Disks belong to nodes.
    return " ".join((done.stdout + done.stderr).split())


def condition(cluster: Cluster, name: str) -> dict[str, Any]:
    conditions = json.loads(cluster.kubectl("get", "node", "one", "-o", "json"))["status"]
    return next(item for item in conditions["conditions"] if item["type"] == name)


def test_a_backup_that_does_not_fit_gives_its_space_back(cluster: Cluster) -> None:
    """It succeeded, and the node then evicted all applications."""
    app = Application(cluster, "large").start()
    (app.files() / "random").write_bytes(os.urandom(60 * MIB))
    leave_spare(cluster, 30 * MIB)
    assert "does not fit" in app.backups.error("create")
    wait_until(lambda: not list(app.repository().glob("data/*/*")), "the end of the last upload")
    wait_until(lambda: "does not fit" in output_of(cluster, "status"), "the problem")
    assert condition(cluster, "DiskPressure")["status"] == "False"
    leave_spare(cluster, 300 * MIB)
    backup = app.backups.run("create")["id"]
    app.backups.run("verify")
    leave_spare(cluster, -10 * MIB)
    app.backups.text("delete", backup, "--yes")
    assert not list(app.repository().glob("data/*/*")), "pruning works within the reserve"


def test_a_restore_checks_what_it_really_needs(cluster: Cluster) -> None:
    """Restores checked no space at all."""
    app = Application(cluster, "restored").start()
    (app.files() / "small").write_text("small")
    with (app.files() / "sparse").open("wb") as sparse:
        sparse.truncate(200 * MIB)
    with_holes = app.backups.run("create")["id"]
    (app.files() / "random").write_bytes(os.urandom(60 * MIB))
    app.backups.run("create")
    leave_spare(cluster, 30 * MIB)
    restore = ("restore", "--volume", "data", "--to-volume")
    assert "the restore needs 60." in app.backups.error(*restore, "whole")
    app.backups.run(*restore, "part", "--path", "small")
    app.backups.run(*restore, "holes", with_holes)
    assert (app.files("holes") / "sparse").stat().st_size == 200 * MIB


@pytest.mark.parametrize(
    ("name", "spare_mib", "script"),
    [
        ("slow", 50, "while :; do head -c 2m /dev/zero >>/data/log; usleep 100000; done"),
        ("fast", 1000, "cat /dev/zero >>/data/log"),
    ],
)
def test_only_the_pod_whose_volume_fills_the_disk_is_stopped(
    cluster: Cluster, name: str, spare_mib: int, script: str
) -> None:
    """Another application's database was evicted first, and then all other pods."""
    neighbour = Application(cluster, f"beside-{name}").start()
    with (neighbour.files() / "tables").open("wb") as tables:
        os.posix_fallocate(tables.fileno(), 0, 500 * MIB)
    app = Application(cluster, name).start()
    app.kubectl("delete", "pod/db")
    leave_spare(cluster, spare_mib * MIB)
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", f"test -e /data/enough && exec sleep 9999; {script}"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    spec = {"template": {"spec": {"containers": [container], "volumes": volumes}}}
    app.kubectl("create", "deployment", "main", "--image", IMAGE, "--replicas=0")
    patch = {"spec": {"replicas": 1, **spec}}
    app.kubectl("patch", "deployment", "main", "--type=merge", "-p", json.dumps(patch))

    wait_until(lambda: "fills the disk" in app.kubectl("get", "events"), "the eviction", 120)
    wait_until(lambda: "FailedMount" in app.kubectl("get", "events"), "the replacement waits", 60)
    message = condition(cluster, "VolumesDegraded")["message"]
    assert f"volume {name}/data" in message
    assert "has stopped main-" in message
    why, cause = ("why", "deployment/main", "-n", name), f"the volume {name}/data fills the disk"
    wait_until(lambda: cause in output_of(cluster, *why), "the diagnosis")
    claim = {"resource": "persistentvolumeclaims", "namespace": name, "name": "data"}
    ask = ("create", "--raw", "/decube/v1/deleted-volumes/_", "-f", "-")
    assert "erased for good" in cluster.kubectl(*ask, given=json.dumps({"objects": [claim]}))
    disk = read_disk(cluster.directory)
    assert disk.free.size_bytes > disk.eviction_threshold.size_bytes / 4
    cluster.agents[0].stop()
    cluster.agents[0].start()
    wait_until(lambda: condition(cluster, "VolumesDegraded")["status"] == "True", "the hold")
    assert "Evicted" not in neighbour.kubectl("get", "events")

    (app.files() / "enough").touch()
    (app.files() / "log").unlink()
    app.kubectl("rollout", "status", "deployment/main")
    assert condition(cluster, "VolumesDegraded")["status"] == "False"
    (neighbour.files() / "tables").unlink()
