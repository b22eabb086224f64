"""Replicated volumes on three real nodes, of which one loses its power, its files or its space."""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from itertools import pairwise
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.disks import require_disk_images, small_disk
from tests.support.nodes.machines import cluster_of_machines, cut_power, restore_power
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.replicas import ReplicatedWriter
from tests.support.users import as_owner
from tests.support.waiting import wait_until

from decube.agent.backups.tree_changes import DEPTH_MAX
from decube.kit.durations import parse_duration
from decube.kube.fencing.marks import CUT_OFF
from decube.kube.replicated_volumes import MAX_LOSS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory, names = tmp_path_factory.mktemp("cluster"), ("one", "two", "three")
    with restic_on_path(directory), cluster_of_machines(directory, names) as running:
        yield running


@pytest.fixture
def db(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[ReplicatedWriter]:
    writer = ReplicatedWriter(cluster, request.node.name.replace("_", "-")[5:30].strip("-"))
    yield writer
    cluster.kubectl("delete", "namespace", writer.namespace)


def nodes_of(db: ReplicatedWriter) -> tuple[str, str]:
    copy = db.copies()[0]
    return copy["node"], copy["copy_node"]


def assert_one_instant(db: ReplicatedWriter) -> None:
    """Let `wal` lack the last number before a failover: the writer appends to `data` first."""
    db.wait_for_writes()
    data, wal = db.logs()
    assert data == list(range(1, len(data) + 1))
    assert wal == sorted(set(wal))
    assert len(set(range(1, wal[-1])) - set(wal)) <= 1


def test_a_lost_node_fails_over_and_rejoins_as_the_copy(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    written = db.files() / "log"
    cut_power(db.agent(first))
    last, cut_s = written.read_text(), time.time()  # noqa: TID251 - to compare with a file's time
    copy = _log_of_copy(db, second)
    unsent_s = cut_s - copy.stat().st_mtime
    db.wait_for_copies("Missing", 180, node=second, copy_node=first)
    assert_one_instant(db)
    (failover,) = db.operations()
    (lost,) = re.findall(r"the writes of at most (\w+) were lost", *failover["notes"])
    assert parse_duration(lost).seconds >= unsent_s
    assert "VolumeFailedOver" in db.problems()

    restore_power(db.agent(first))
    db.wait_for_copies("Current", node=second, copy_node=first)
    wait_until(lambda: not written.exists(), "the old volume is set aside", 120)
    db.run("volumes", "undelete", "data-db-0", "--claim", "before", "--yes")
    wait_until(written.exists, "the old volume is back", 120)
    assert written.read_text() == last


def _log_of_copy(db: ReplicatedWriter, node: str) -> Path:
    wanted = {"namespace": db.namespace, "name": "data-db-0:copy"}.items()
    volumes = json.loads(db.kubectl("get", "pv", "-o", "json"))["items"]
    (name,) = (v["metadata"]["name"] for v in volumes if wanted <= v["spec"]["claimRef"].items())
    return db.agent(node).directory.joinpath("data", "storage", name, "log")


def test_the_next_leader_completes_a_failover(db: ReplicatedWriter) -> None:
    (first, second), volume = nodes_of(db), db.files().name
    db.annotate(f"{MAX_LOSS}=10m")
    cut_power(db.agent(first))
    wait_until(lambda: CUT_OFF in db.kubectl("get", "pv", volume, "-ojson"), "it has begun", 180)
    db.cluster.kill()
    db.cluster.restart()
    db.wait_for_copies("Missing", 180, node=second, copy_node=first)
    assert_one_instant(db)
    assert [found["phase"] for found in db.operations()] == ["Succeeded"]
    restore_power(db.agent(first))
    db.wait_for_copies("Current", node=second, copy_node=first)


def test_pods_that_a_taint_evicts_switch_over(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    db.cluster.kubectl("taint", "node", first, "repair=disk:NoExecute")
    try:
        db.wait_for_copies("Current", node=second, copy_node=first)
    finally:
        db.cluster.kubectl("taint", "node", first, "repair-")
    db.assert_nothing_is_lost()


def test_a_copy_that_is_too_old_waits_for_a_person(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    db.annotate(f"{MAX_LOSS}=1s")
    cut_power(db.agent(first))
    wait_until(lambda: "more than 1s old" in db.copies()[0]["message"], "it waits", 180)
    assert "FailoverWaiting" in db.problems()
    assert "--accept-loss" in db.user("volumes", "promote", f"{db.namespace}/wal-db-0").stderr
    assert not db.operations()
    assert "were lost" in db.run("volumes", "promote", "wal-db-0", "--accept-loss")
    assert_one_instant(db)
    restore_power(db.agent(first))
    db.wait_for_copies("Current", node=second, copy_node=first)


def test_the_last_copy_outlasts_its_claim_and_the_node_of_its_volume(db: ReplicatedWriter) -> None:
    """It was erased at once when the deleted volume of the dead node went."""
    first, second = nodes_of(db)
    db.annotate(f"{MAX_LOSS}=0s")
    copy = _log_of_copy(db, second)
    cut_power(db.agent(first))
    try:
        db.wait_for_copies("Waiting", 180)
        owner = as_owner(db.cluster, reason="only an administrator retires a machine")
        assert "has the last copy of" in owner("nodes", "retire", second, "--dry-run").stderr
        content = copy.read_text()
        db.kubectl("delete", "statefulset", "db")
        db.kubectl("delete", "pods", "--all", "--force")
        db.kubectl("delete", "pvc", "data-db-0")
        wait_until(lambda: not copy.exists(), "the copy is set aside", 120)
        undelete = (
            "volumes",
            "undelete",
            "data-db-0",
            "--node",
            second,
            "-n",
            db.namespace,
            "--yes",
        )
        wait_until(lambda: db.user(*undelete).returncode == 0, "it is undeleted", 120)
        wait_until(copy.exists, "its files are back", 120)
        assert copy.read_text() == content
    finally:
        restore_power(db.agent(first))


def test_a_stale_copy_is_used_as_it_is_if_the_loss_is_accepted(db: ReplicatedWriter) -> None:
    """The switch always asked for the last changes, which an unreadable volume never sent."""
    first, second = nodes_of(db)
    db.files().joinpath(*"d" * (DEPTH_MAX + 1)).mkdir(parents=True)
    db.wait_for_copies("Stale", 180)
    assert "were lost" in db.run("volumes", "promote", "data-db-0", "--accept-loss")
    db.wait_for_copies("Current", node=second, copy_node=first)
    assert_one_instant(db)


def test_lost_files_do_not_reach_the_copy(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    (files := db.files()).rename(away := db.cluster.directory / "away")
    db.wait_for_copies("Waiting")
    assert "volumes promote" in db.fail("volumes", "recreate", files.name)
    db.run("volumes", "promote", "data-db-0", "--accept-loss")
    db.wait_for_copies("Current", node=second, copy_node=first)
    assert_one_instant(db)
    assert not files.exists()
    shutil.rmtree(away)


def test_a_full_disk_leaves_the_last_complete_copy(db: ReplicatedWriter) -> None:
    _, second = nodes_of(db)
    agent = db.agent(second)
    agent.stop()
    (journals := agent.directory / "data" / "replicas").rename(saved := journals.with_name("saved"))
    with small_disk(journals, 32 << 20):
        shutil.copytree(saved, journals, dirs_exist_ok=True)
        agent.start()
        (large := db.files() / "large").write_bytes(os.urandom(64 << 20))
        wait_until(lambda: "free space" in db.copies()[0]["message"], "the copy is stale", 120)
        assert "VolumeCopyStale" in db.problems()
        assert db.copies()[0]["age_s"] > 30
        assert not any(agent.directory.glob("data/storage/*/large"))
        large.unlink()
        db.wait_for_copies("Current")
        db.run("volumes", "promote", "data-db-0")
        db.assert_nothing_is_lost()
        agent.stop()
    shutil.rmtree(saved)
    agent.start()


def test_a_restored_snapshot_does_not_overwrite_newer_files(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    owner = as_owner(db.cluster, reason="the restore of a snapshot is for the server's owner")
    owner.succeed("snapshots", "create", "before")
    db.run("volumes", "promote", "data-db-0")
    db.wait_for_copies("Current", node=second, copy_node=first)
    db.agent(first).stop()
    (newer := db.files() / "newer").write_text("only on the second node")
    owner.succeed("snapshots", "restore", "before", "--yes")
    db.agent(first).start()
    wait_until(lambda: "may have newer data" in db.copies()[0]["message"], "it is reported", 180)
    db.run("volumes", "promote", "data-db-0", "--accept-loss")
    assert (db.files() / "newer").read_text() == newer.read_text()
    db.wait_for_writes()


def test_a_converted_volume_gets_a_copy_with_its_limit(db: ReplicatedWriter) -> None:
    require_disk_images()
    (db.files() / "large").write_bytes(content := os.urandom(20 << 20))
    db.run("volumes", "convert", "data-db-0", "--to", "sized")
    wait_until(lambda: db.copies()[0]["age_s"] is not None, "it has a new copy", 120)
    db.run("volumes", "promote", "data-db-0")
    db.assert_nothing_is_lost()
    assert (db.files() / "large").read_bytes() == content
    assert shutil.disk_usage(db.files()).total < 2 << 30


def test_an_idle_claim_of_the_class_costs_no_write_and_its_copy_goes_with_it(
    cluster: Cluster,
) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "idle"}}
    cluster.objects.apply(claim | {"spec": spec | {"storageClassName": "replicated"}})
    container = {"name": "main", "image": IMAGE, "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "idle"}}
    cluster.run_pod("idle", containers=[container], volumes=[volume])
    wait_until(lambda: "Current" in cluster.kubectl("get", "pvc", "-o", "json"), "a copy", 120)
    before, ages = cluster.kubectl("get", "pvc", "-o", "json"), list[float]()

    def has_had_two_rounds() -> bool:
        metrics = cluster.kubectl("get", "--raw", "/metrics")
        ages.extend(map(float, re.findall(r'copy_age_seconds\{claim="idle".*\} (.*)', metrics)))
        return sum(later < earlier for earlier, later in pairwise(ages)) >= 2

    wait_until(has_had_two_rounds, "the rounds continue", 120)
    assert cluster.kubectl("get", "pvc", "-o", "json") == before
    cluster.delete_pods("idle")
    cluster.kubectl("delete", "pvc", "idle")
    wait_until(lambda: "default/idle" not in cluster.kubectl("get", "pv"), "both are gone", 120)


def test_copies_outlast_restarts_backups_and_moves(db: ReplicatedWriter) -> None:
    first, second = nodes_of(db)
    for name in (first, second):
        db.agent(name).kill()
        db.agent(name).start()
    db.cluster.stop()
    db.cluster.restart()
    db.run("backups", "create")
    (third,) = {"one", "two", "three"} - {first, second}
    db.run("volumes", "move", "data-db-0", "--to", third)
    wait_until(lambda: db.copies()[0]["age_s"] is not None, "it has a new copy", 120)
    db.run("volumes", "promote", "data-db-0")
    db.assert_nothing_is_lost()
    assert [found["kind"] for found in db.operations()] == ["switchover"]
