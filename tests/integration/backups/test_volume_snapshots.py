"""Snapshots and clones of disk images on real nodes, and their use by backups and moves."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_instant import COUNTER
from tests.integration.backups.test_volumes import describe, fill
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.busy_volumes import Namespace
from tests.support.orchestrator.moves import Writer
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.volume_kinds import KIND
from decube.kube.volume_snapshots import API_VERSION, GROUP

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Agent, Cluster

pytestmark = pytest.mark.requires("mkfs.xfs", "loop devices")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


def volumes(namespace: Namespace | Writer, *arguments: str, is_ok: bool = True) -> str:
    name = namespace.name if isinstance(namespace, Namespace) else namespace.namespace
    done = logged_in(namespace.cluster, "edit", name)("volumes", *arguments, "-n", name)
    assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
    return done.stdout if is_ok else " ".join(done.stderr.split())


def snapshot_files(agent: Agent) -> list[Path]:
    return sorted((agent.directory / "data/storage/.images/pool/snapshots").iterdir())


def start_with_a_file(cluster: Cluster, name: str, kind: str = "sized") -> Namespace:
    namespace = Namespace(cluster, name)
    namespace.add_claims("data", kind=kind, size="256Mi")
    namespace.add_pod("db", "echo first >/data/file; sleep 3600", ["data"])
    namespace.wait_until_ready("db")
    file = namespace.files("data") / "file"
    wait_until(lambda: file.exists() and file.read_text(), "the first write")
    return namespace


def take_with_kubectl(namespace: Namespace, name: str) -> None:
    item = {"apiVersion": API_VERSION, "kind": "VolumeSnapshot", "metadata": {"name": name}}
    item["spec"] = {"source": {"persistentVolumeClaimName": "data"}}
    namespace.cluster.kubectl("create", "-n", namespace.name, "-f", "-", given=json.dumps(item))


def from_snapshot(name: str) -> dict[str, str]:
    return {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": name}


def delete_namespace(namespace: Namespace) -> None:
    namespace.cluster.kubectl("delete", "namespace", namespace.name)
    wait_until(lambda: not namespace.cluster.kubectl("get", "vsc", "-o", "name"), "no content")
    assert snapshot_files(namespace.cluster.agents[0]) == []


def test_a_member_takes_clones_and_restores_snapshots(cluster: Cluster) -> None:
    shop = start_with_a_file(cluster, "shop")
    volumes(shop, "snapshots", "create", "data", "--name", "early")
    (shop.files("data") / "file").write_text("second\n")
    volumes(shop, "clone", "data", "clone")
    (shop.files("data") / "file").write_text("third\n")
    assert (shop.files("clone") / "file").read_text() == "second\n"
    (listed,) = json.loads(volumes(shop, "snapshots", "list", "-o", "json"))["snapshots"]
    assert (listed["claim"], listed["size"], listed["state"]) == ("data", "256Mi", "Ready")

    shop.add_claims("restored", size="256Mi", dataSource=from_snapshot("early"))
    shop.add_pod("reader", "grep first /restored/file; sleep 3600", ["restored"])
    shop.wait_until_ready("reader")
    assert (shop.files("restored") / "file").read_text() == "first\n"

    assert f"{KIND}: sized" in shop.kubectl("get", "pvc/restored", "-o", "yaml")

    volumes(shop, "snapshots", "restore", "early", "--yes")
    volumes(shop, "snapshots", "create", "data")
    assert (shop.files("data") / "file").read_text() == "first\n"
    delete_namespace(shop)


def test_a_backup_reads_snapshots_of_one_instant(cluster: Cluster) -> None:
    busy = Namespace(cluster, "busy")
    busy.add_claims("one", "two", kind="sized", size="256Mi")
    busy.add_pod("writer", COUNTER, ["one", "two"])
    busy.wait_until_ready("writer")
    wait_until((busy.files("two") / "z").exists, "the first write")
    volumes(busy, "snapshots", "create", "one", "--name", "kept")

    one, two = busy.backups.run("create")["volumes"]

    assert 0 < one["pause_s"] == two["pause_s"]
    assert one["copied_bytes"] == 0
    assert len(snapshot_files(cluster.agents[0])) == 1
    busy.backups.run("restore", "--to-namespace", "copy")
    assert not cluster.kubectl("get", "vs", "-n", "copy", "-o", "name")
    cluster.kubectl("delete", "namespace", "copy", "--wait=false")
    for claim in ("one", "two"):
        busy.backups.run("restore", "--volume", claim, "--to-volume", f"{claim}-copy")
    files = busy.files("one-copy") / "a", busy.files("two-copy") / "z"
    first, last = (len(file.read_text().split()) for file in files)
    assert first - last in (0, 1)
    assert last > 0
    assert busy.files("one-copy").is_symlink()
    delete_namespace(busy)


@pytest.mark.slow
def test_a_snapshot_outlives_its_claim_and_waits_for_its_restores(cluster: Cluster) -> None:
    late = start_with_a_file(cluster, "late")
    cluster.agents[0].stop()
    take_with_kubectl(late, "last")
    wait_until(lambda: "not connected" in volumes(late, "snapshots", "list"), "its error")
    late.kubectl("delete", "pod/db", "pvc/data", "--wait=false")
    cluster.agents[0].start()
    wait_until(lambda: not late.kubectl("get", "pvc", "-o", "name"), "the claim is gone")
    volumes(late, "snapshots", "restore", "last")
    assert (late.files("data") / "file").read_text() == "first\n"

    late.add_claims("missing", dataSource=from_snapshot("other"))
    why = logged_in(cluster, "edit", "late")
    cause = "the VolumeSnapshot other does not exist"
    wait_until(lambda: cause in why("why", "pvc/missing", "-n", "late").stdout, "its cause")
    late.add_claims("blocked", dataSource=from_snapshot("last"), volumeMode="Block")
    late.kubectl("delete", "vs", "last", "--wait=false")
    wait_until(lambda: "claim blocked" in why("why", "vs/last", "-n", "late").stdout, "it waits")
    delete_namespace(late)


@pytest.mark.slow
def test_a_node_keeps_a_snapshot_without_objects_and_reports_a_lost_one(cluster: Cluster) -> None:
    odd, agent = start_with_a_file(cluster, "odd", "growing"), cluster.agents[0]
    volumes(odd, "snapshots", "create", "data", "--name", "forgotten")
    (file,) = snapshot_files(agent)
    content = cluster.kubectl("get", "vsc", "-o", "name").strip()
    cluster.kubectl("patch", content, "--type=merge", "-p", '{"spec":{"deletionPolicy":"Retain"}}')
    volumes(odd, "snapshots", "remove", "forgotten", "--yes")
    cluster.kubectl("delete", content, "--wait=false")
    admin = logged_in(cluster, "cluster-admin")
    wait_until(lambda: "odd/forgotten" in admin("why", content).stdout, "it is an orphan")

    reference = [
        {
            "op": "replace",
            "path": "/spec/volumeSnapshotRef",
            "value": {"namespace": "odd", "name": "back"},
        },
        {"op": "replace", "path": "/spec/deletionPolicy", "value": "Delete"},
    ]
    cluster.kubectl("patch", content, "--type=json", "-p", json.dumps(reference))
    item = {"apiVersion": API_VERSION, "kind": "VolumeSnapshot", "metadata": {"name": "back"}}
    item["spec"] = {"source": {"volumeSnapshotContentName": content.partition("/")[2]}}
    cluster.kubectl("create", "-n", "odd", "-f", "-", given=json.dumps(item))
    odd.kubectl("wait", "--for=jsonpath={.status.readyToUse}=true", "vs/back")
    assert "odd/back" not in admin("why", content).stdout
    volumes(odd, "snapshots", "restore", "back", "--to", "again")
    assert (odd.files("again") / "file").read_text() == "first\n"

    file.unlink()
    wait_until(lambda: "does not have" in volumes(odd, "snapshots", "list"), "it is lost", 120)
    assert snapshot_files(agent) == []
    delete_namespace(odd)


@pytest.mark.slow
def test_a_plan_sees_no_problem_in_a_clone(cluster: Cluster, tmp_path: Path) -> None:
    planned = start_with_a_file(cluster, "planned")
    claim = json.loads(planned.kubectl("get", "pvc/data", "-o", "json"))
    claim["metadata"] = {"name": "clone"}
    claim["spec"] |= {"volumeName": "", "dataSource": {"kind": claim["kind"], "name": "data"}}
    (file := tmp_path / "clone.json").write_text(json.dumps({**claim, "status": {}}))
    done = logged_in(cluster, "cluster-admin")("plan", "-f", str(file), "-n", "planned")
    assert "A safe change." in done.stdout, done.stdout + done.stderr
    delete_namespace(planned)


@pytest.mark.slow
def test_a_quota_for_storage_limits_snapshots(cluster: Cluster) -> None:
    team = start_with_a_file(cluster, "team")
    team.kubectl("create", "quota", "team", "--hard=requests.storage=256Mi")
    for name in "abc":
        volumes(team, "snapshots", "create", "data", "--name", name)
    assert "3 times its quota" in volumes(team, "snapshots", "create", "data", is_ok=False)
    assert "quota" in volumes(team, "clone", "data", "clone", is_ok=False)
    assert volumes(team, "snapshots", "list", "-o", "name").split() == ["a", "b", "c"]
    delete_namespace(team)


@pytest.mark.slow
def test_the_snapshot_of_a_killed_backup_is_deleted(cluster: Cluster) -> None:
    killed, agent = start_with_a_file(cluster, "killed", "growing"), cluster.agents[0]
    (killed.files("data") / "large").write_bytes(os.urandom(300 << 20))
    killed.backups.run("create", "--no-wait")
    readers = agent.directory / "data/storage/.images/readers"
    wait_until(lambda: readers.exists() and any(readers.iterdir()), "the backup reads")
    agent.kill()
    assert snapshot_files(agent)
    agent.start()
    wait_until(lambda: not snapshot_files(agent) and not any(readers.iterdir()), "no leftovers")
    assert killed.backups.run("create")["phase"] == "Succeeded"
    delete_namespace(killed)


@pytest.mark.slow
def test_a_move_sends_changes_and_leaves_snapshots_on_their_node(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        db = Writer(cluster, "moved", "sized")
        (source, target), old = db.agents(), db.files()
        (old / "files").mkdir()
        fill(old / "files")
        original = describe(old / "files")
        volumes(db, "snapshots", "create", "data-db-0", "--name", "before")

        volumes(db, "move", "data-db-0")

        db.assert_nothing_is_lost()
        assert db.agents() == (target, source)
        assert db.files().is_symlink()
        moved = db.kubectl("get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}")
        assert '"volumes.decube.io/kind": "sized"' in db.kubectl("get", "pv", moved, "-o", "json")
        assert describe(db.files() / "files") == original
        wait_until(lambda: len(snapshot_files(source)) == 1, "only the user's snapshot is left")
        volumes(db, "snapshots", "restore", "before", "--to", "old")
        volume = db.kubectl("get", "pvc", "old", "-o", "jsonpath={.spec.volumeName}")
        assert describe(source.directory / "data/storage" / volume / "files") == original
