"""Real pods use sized and growing volumes, which are converted, restored, deleted and undeleted."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.disk_images.workloads import Workload
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.disks import require_disk_images, shut_down
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.agent.disk_images.store import DiskImageStore
from decube.agent.mounts import mount_points_below
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

COUNTER = (
    "n=$(cat /data/log 2>/dev/null | wc -l); trap exit TERM; "
    "while :; do n=$((n+1)); echo $n >> /data/log; sleep 0.05; done"
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    require_disk_images()
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


def images_of(cluster: Cluster) -> DiskImageStore:
    return DiskImageStore(cluster.agents[0].directory / "data")


def test_a_limit_warns_before_it_is_reached_and_grows_under_a_running_pod(cluster: Cluster) -> None:
    app = Workload(cluster, "sized").start("sized", "1Mi")
    pod = app.pod()
    app.wait_for_claim("256Mi")
    assert app.can_add(256)
    assert not app.can_add(270)
    app.run("fallocate -l 250000000 /data/file")
    app.wait_for_claim("256Mi", "VolumeNearlyFull")
    assert "nearly reached its limit of 256Mi" in " ".join(
        app.cli("why", "pvc/sized").stdout.split()
    )
    app.request("1Gi", "sized")
    app.wait_for_claim("1Gi")
    assert app.can_add(700)
    assert app.pod() == pod


def test_a_directory_is_converted_with_its_files(cluster: Cluster) -> None:
    app = Workload(cluster, "converted").start()
    app.run("echo precious > /data/file; chown 70:71 /data; head -c 2000 /dev/zero > /data/other")
    old = app.files()
    app.request("256Mi", "sized")
    app.wait_for_claim("256Mi", "VolumeWithoutLimit")
    assert "converted default/converted to the kind sized" in app.cli.succeed(
        "volumes", "convert", "converted"
    )
    assert app.run("cat /data/file; stat -c %u:%g /data").split() == ["precious", "70:71"]
    assert not app.can_add(300)
    app.wait_for_claim("256Mi")
    assert "of the kind sized already" in app.cli("volumes", "convert", "converted").stderr
    listed = json.loads(
        logged_in(cluster, "cluster-admin").succeed("volumes", "list", "-o", "json")
    )
    assert {volume["name"]: volume["kind"] for volume in listed["volumes"]}[
        app.files().name
    ] == "sized"
    wait_until(lambda: not old.exists(), "the old copy is erased")


@pytest.mark.slow
def test_a_conversion_that_cannot_work_stops_no_pod(cluster: Cluster) -> None:
    app = Workload(cluster, "large").start()
    pod = app.pod()
    app.run("fallocate -l 300000000 /data/file")
    refusal = " ".join(app.cli("volumes", "convert", "large", "--to", "sized").stderr.split())
    assert "but the limit would be 256" in refusal
    assert app.pod() == pod
    app.run("rm /data/file; echo precious > /data/file")
    for kind in ("growing", "directory"):
        app.cli.succeed("volumes", "convert", "large", "--to", kind)
        assert app.files().is_symlink() is (kind == "growing")
        assert app.can_add(2000)
        assert app.run("cat /data/file") == "precious\n"


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["agent", "server"])
def test_a_conversion_survives_a_kill(cluster: Cluster, victim: str) -> None:
    app = Workload(cluster, f"killed-{victim}").start(script=COUNTER)
    images, agent = images_of(cluster), cluster.agents[0]
    app.run("head -c 30000000 /dev/urandom > /data/file")
    digest = app.run("md5sum /data/file")
    started = app.cli.succeed("volumes", "convert", app.name, "--no-wait", "-o", "json")
    (move,) = json.loads(started)["moves"]
    staging = images.root.parent / ".restoring"
    wait_until(lambda: list(staging.glob("*/volume/log")), "the copy has begun")
    written = len((app.files() / "log").read_text().split())
    if victim == "agent":
        agent.kill()
        agent.start()
    else:
        cluster.kill()
        cluster.ensure_started()
    backups = Backups(cluster)
    wait_until(
        lambda: backups.run("show", move["id"])["phase"] not in ("Pending", "Running"), "its end"
    )
    if not app.files().is_symlink():
        app.cli.succeed("volumes", "convert", app.name)
    assert app.run("md5sum /data/file") == digest
    lines = list(map(int, app.run("cat /data/log").split()))
    assert lines == list(range(1, len(lines) + 1))
    assert len(lines) >= written
    links = images.root.parent.glob
    wait_until(
        lambda: len(list(images.pool.volumes.iterdir())) == sum(map(images.is_image, links("*"))),
        "each image has a volume",
    )
    app.scale(0)


@pytest.mark.slow
def test_a_volume_outlasts_its_agent_and_is_mounted_again(cluster: Cluster) -> None:
    app, agent = Workload(cluster, "lasting").start("growing"), cluster.agents[0]
    app.run("echo precious > /data/file")
    agent.kill()
    agent.start()
    assert app.run("cat /data/file") == "precious\n"
    app.scale(0)
    agent.stop()
    images_of(cluster).unmount_all()
    app.scale(1)
    agent.start()
    assert app.run("cat /data/file") == "precious\n"


@pytest.mark.slow
def test_no_pod_starts_on_an_image_that_cannot_be_mounted(cluster: Cluster) -> None:
    app, images = Workload(cluster, "damaged").start("sized"), images_of(cluster)
    app.run("echo precious > /data/file")
    app.scale(0)
    cluster.agents[0].stop()
    images.unmount(app.files())
    wait_until(lambda: not images.is_in_use(app.files()), "the device is detached")
    with images.file(app.files()).open("r+b", buffering=0) as image:
        image.write(b"FAIL")
        cluster.agents[0].start()
        app.scale(1)
        wait_until(lambda: "DiskImageFailed" in cluster.kubectl("get", "node/one", "-oyaml"), "it")
        assert "Running" not in cluster.kubectl("get", "pods", "-l", "app=damaged")
        image.seek(0)
        image.write(b"XFSB")
    assert app.run("cat /data/file") == "precious\n"


@pytest.mark.slow
def test_a_file_system_that_has_shut_down_returns_with_a_new_pod(cluster: Cluster) -> None:
    app = Workload(cluster, "failing").start("sized")
    app.run("echo precious > /data/file; sync /data/file /data")
    pod = app.pod()
    shut_down(app.files().resolve().parent)
    app.pod(other_than=pod)
    assert app.run("cat /data/file") == "precious\n"


@pytest.mark.slow
def test_a_deleted_volume_returns_with_its_limit_or_is_erased(cluster: Cluster) -> None:
    app, images = Workload(cluster, "deleted").start("sized"), images_of(cluster)
    app.run("echo precious > /data/file")
    image, name = images.file(app.files()), app.files().name

    def delete() -> None:
        app.scale(0)
        cluster.objects.delete(PERSISTENT_VOLUME_CLAIMS, "deleted")
        cluster.objects.wait_for_all(PERSISTENT_VOLUMES, lambda found: name not in found, "it goes")

    delete()
    assert not any(path.name == image.name for path in mount_points_below(images.root))
    app.cli.succeed("volumes", "undelete", "deleted")
    app.scale(1)
    assert app.run("cat /data/file") == "precious\n"
    assert not app.can_add(300)
    app.wait_for_claim("256Mi")
    delete()
    app.cli.succeed("volumes", "remove", name, "--yes")
    assert not image.exists()


@pytest.mark.slow
def test_a_backup_is_restored_into_disk_images(cluster: Cluster) -> None:
    app, backups = Workload(cluster, "saved").start("sized"), Backups(cluster)
    app.run("mkdir /data/sub; echo saved > /data/sub/file; chown 70:71 /data")
    backups.run("create")
    app.run("echo later > /data/sub/file")

    backups.run("restore", "--volume", "saved", "--path", "sub/file", "--to-path", "copy")
    assert app.run("cat /data/copy /data/sub/file").split() == ["saved", "later"]
    assert [path.name for path in app.files().resolve().parent.iterdir()] == ["volume"]

    backups.run("restore", "--volume", "saved", "--to-volume", "second")
    second = Workload(cluster, "second").start("sized")
    assert second.run("cat /data/sub/file; stat -c %u:%g /data").split() == ["saved", "70:71"]
    assert not second.can_add(300)

    app.scale(0)
    backups.run("restore", "--volume", "saved", "--overwrite", "--yes")
    app.scale(1)
    assert app.run("ls /data; cat /data/sub/file").split() == ["sub", "saved"]
    assert not app.can_add(300)
    assert "default/saved" in app.cli.succeed("volumes", "list", "--deleted")
