"""Volumes move between two real nodes while a pod writes, and come back from a lost one."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import threading
from contextlib import closing
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.backups.test_volumes import describe, fill
from tests.integration.containers.test_local_volumes import decube
from tests.support.nodes.machines import cluster_of_machines, cut_power, deployment, restore_power
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.moves import Writer
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.access.permissions import GROUP
from decube.backups.types import BACKUPS_PATH
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.drains.preview import preview_drain
from decube.drains.steps import NodeDrain
from decube.drains.types import DrainProgress, DrainRequest
from decube.kit.clock import SystemClock
from decube.kube.local_volumes import MOVING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

MOVE = ("volumes", "move", "data-db-0")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_machines(directory, ("one", "two")) as running:
        yield running


@pytest.fixture
def db(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Writer]:
    writer = Writer(cluster, request.node.name.replace("_", "-")[5:30].strip("-"))
    yield writer
    cluster.kubectl("delete", "namespace", writer.namespace, "--wait=false")


def listed(db: Writer) -> list[dict[str, Any]]:
    volumes = json.loads(db.succeed("volumes", "list", "-o", "json"))["volumes"]
    return [volume for volume in volumes if volume["claim"].startswith(f"{db.namespace}/")]


def test_volumes_move_together_without_losing_a_write(db: Writer) -> None:
    (source, target), old = (agent.directory.name for agent in db.agents()), db.files()
    (old / "files").mkdir()
    fill(old / "files")
    original = describe(old / "files")
    assert "already" in db.fail(*MOVE, "--to", source)
    assert "which is ready" in db.fail("volumes", "recover", "data-db-0", "--yes")
    assert f"wal-db-0 from {source} to {target}" in db.succeed(*MOVE, "--dry-run")

    assert "the pods were stopped for" in db.succeed(*MOVE)
    db.assert_nothing_is_lost()
    assert describe(db.files() / "files") == original
    wait_until(lambda: not old.exists() and len(listed(db)) == 2, "the old copies are deleted")
    assert {(volume["node"], volume["status"]) for volume in listed(db)} == {(target, "Bound")}
    assert 9 << 20 < max(volume["used_bytes"] for volume in listed(db)) < 10 << 20


def test_a_backup_spans_the_nodes_of_its_namespace(db: Writer) -> None:
    """Each hook waits for the other node's, and the marks show what lay between the hooks."""
    first, second = db.agents()
    script = "touch /seen/{0}-$HOSTNAME; until test -e /seen/{0}-db-0 -a -e /seen/{0}-db-1"
    script = f"{script.format(db.namespace)}; do usleep 50000; done; touch /data/paused"
    db.kubectl("cordon", first.directory.name)
    try:
        db.kubectl("scale", "statefulset/db", "--replicas=2")
        db.kubectl("rollout", "status", "statefulset/db")
    finally:
        db.kubectl("uncordon", first.directory.name)
    hooks = (f"backups.decube.io/before={script}", "backups.decube.io/after=rm -f /data/paused")
    db.kubectl("annotate", "pods", "--all", *hooks)
    nodes = {"data-db-0": first.directory.name, "data-db-1": second.directory.name}
    backup = db.backups.run("create")
    assert nodes.items() < {(volume["name"], volume["node"]) for volume in backup["volumes"]}

    copy = f"{db.namespace}-copy"
    restored = db.backups.run("restore", "--to-namespace", copy, "--start")["volumes"]
    assert nodes.items() < {(volume["name"], volume["node"]) for volume in restored}
    db.cluster.kubectl("-n", copy, "rollout", "status", "statefulset/db")
    for pod in ("db-0", "db-1"):
        assert "paused" in db.cluster.kubectl("-n", copy, "exec", pod, "--", "ls", "/data")
        assert "paused" not in db.kubectl("exec", pod, "--", "ls", "/data")
    db.cluster.kubectl("delete", "namespace", copy, "--wait=false")

    db.kubectl("annotate", "pod/db-1", "--overwrite", "backups.decube.io/before=false")
    partial = db.backups.run("create", is_ok=False)
    states = {volume["name"]: volume["state"] for volume in partial["volumes"]}
    assert (states["data-db-0"], states["data-db-1"]) == ("Saved", "Failed")


@pytest.mark.slow
def test_a_snapshot_from_during_a_move_deletes_no_files(db: Writer) -> None:
    """The restored move discarded its copy of a `Retain` volume, by then the only one."""
    old = db.files()
    retain = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
    db.kubectl("patch", "pv", old.name, "-p", json.dumps(retain))
    db.kubectl("create", "pdb", "db", "--selector=app=db", "--min-available=1")
    move = db.succeed(*MOVE, "--no-wait", "-o", "name").strip()
    wait_until(lambda: "disruption budget" in db.backups.text("show", move), "it waits")
    assert db.cluster.network is not None
    with db.cluster.network.entered():  # The REST port is on its loopback address.
        decube(db.cluster, "snapshots", "create", "moving")
        db.kubectl("delete", "pdb", "db")
        wait_until(lambda: not old.exists(), "the end of the move", 120)
        new = db.files()
        policy = "jsonpath={.spec.persistentVolumeReclaimPolicy}"
        assert db.kubectl("get", "pv", new.name, "-o", policy) == "Retain"
        decube(db.cluster, "snapshots", "restore", "moving", "--yes")
    state = (
        "--ignore-not-found",
        "-o",
        r"jsonpath={.metadata.annotations.volumes\.decube\.io/state}",
    )
    wait_until(lambda: db.kubectl("get", "pv", new.name, *state) != "Pending", "the agent's report")
    db.backups.text("delete", move, "--yes")
    wait_until(lambda: new.name not in db.kubectl("get", "pv"), "the clean-up")
    assert (new / "log").exists()


@pytest.mark.slow
def test_a_drain_awaits_a_move_of_its_volumes_and_does_not_repeat_it(db: Writer) -> None:
    """It failed while that move ran, and afterwards it moved the volumes off their new node."""
    source, target = (agent.directory.name for agent in db.agents())
    request, saved = DrainRequest(move_volumes=True), list[DrainProgress]()

    async def save(progress: DrainProgress) -> None:
        saved.append(progress)
        if len(saved) == 2:  # The drain has cordoned the node, and has met the other move.
            db.kubectl("delete", "pdb", "db")

    async def drain_beside_a_move() -> None:
        with closing(KubernetesClient(load_client_config(db.cluster.kubeconfig))) as api:
            preview = await preview_drain(api, source, request)
            db.kubectl("create", "pdb", "db", "--selector=app=db", "--min-available=1")
            db.succeed(*MOVE, "--no-wait")
            drain = NodeDrain(api, source, request, save, SystemClock())
            await drain.run(DrainProgress(moves=preview.moves))

    try:
        asyncio.run(drain_beside_a_move())
    finally:
        db.succeed("drain", source, "--undo")
    assert (len(saved[1].moves), saved[-1].moves) == (1, ())
    assert {volume["node"] for volume in listed(db) if volume["status"] == "Bound"} == {target}


@pytest.mark.slow
def test_drain_moves_volumes_on_request(db: Writer) -> None:
    source, target = (agent.directory.name for agent in db.agents())
    db.kubectl("create", "pdb", "db", "--selector=app=db", "--min-available=1")
    waiting = db.succeed(*MOVE, "--no-wait", "-o", "name").strip()
    wait_until(lambda: "disruption budget" in db.backups.text("show", waiting), "it waits")
    assert "has not ended" in db.fail(*MOVE)
    db.backups.text("delete", waiting, "--yes")
    wait_until(lambda: len(listed(db)) == 2, "the unused copies are deleted")
    db.kubectl("delete", "pdb", "db")

    db.kubectl("cordon", target)
    assert f"{target} is cordoned" in db.fail("drain", source, "--move-volumes")
    db.kubectl("uncordon", target)
    assert "is stranded" in db.fail("drain", source, "--plan")
    planned = db.fail("drain", source, "--move-volumes", "--plan")
    assert f"moves to {target}" in planned
    assert "Pending" not in planned
    assert f"to {target}" in db.succeed("drain", source, "--move-volumes", "--plan", "--yes")
    db.assert_nothing_is_lost()
    db.succeed("drain", source, "--undo")
    assert "--move-volumes" in db.decube("drain", target).stderr
    db.succeed("drain", target, "--undo")
    db.assert_nothing_is_lost()
    admin = logged_in(db.cluster, "cluster-admin")
    code, shown = admin.on_a_terminal("drain", target, typed="y\n", after="[y/N]")
    db.succeed("drain", target, "--undo")
    assert (code, f"from {target} to {source}" in shown) == (0, True), shown
    db.assert_nothing_is_lost()


@pytest.mark.slow
def test_a_deployment_s_pods_move_with_their_last_words(db: Writer) -> None:
    """In the end the pods are deleted by force, so only their agent knows that they still write."""
    script = "trap 'sleep 1; echo >> /data/ended; exit' TERM; while :; do usleep 50000; done"
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]
    item = deployment("web", 2, script, volumes=volumes, terminationGracePeriodSeconds=30)
    mounts = [{"name": "data", "mountPath": "/data"}]
    item["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = mounts
    db.kubectl("create", "-f", "-", given=json.dumps(item))
    db.kubectl("rollout", "status", "deployment/web")
    old = db.files()
    move = json.loads(db.succeed(*MOVE, "--keep-source", "-o", "json"))["moves"][0]
    assert (len(move["pods"]), move["is_source_deleted"]) == (3, False)
    db.kubectl("rollout", "status", "deployment/web")
    assert (db.files() / "ended").read_text() == (old / "ended").read_text() == "\n\n"

    db.kubectl("scale", "statefulset/db", "--replicas=0")
    db.kubectl("wait", "--for=delete", "pod/db-0")
    db.kubectl("delete", "deployment", "web", "--cascade=orphan")
    db.kubectl("delete", "replicasets", "--all", "--cascade=orphan")
    assert "nothing would replace" in db.fail(*MOVE)
    db.kubectl("delete", "pods", "--all", "--force")
    assert "wal-db-0 from" in db.succeed(*MOVE)
    assert (db.files() / "ended").read_text() == "\n" * 4


def test_no_pod_starts_behind_a_fence(db: Writer) -> None:
    db.kubectl("annotate", "pvc/data-db-0", f"{MOVING}=test")
    spec = json.loads(db.kubectl("get", "pod", "db-0", "-o", "json"))["spec"]
    for name, node in (("scheduled", ""), ("pinned", spec["nodeName"])):
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}}
        db.kubectl("create", "-f", "-", given=json.dumps(pod | {"spec": spec | {"nodeName": node}}))
    messages = ('"data-db-0" is being moved', "the claim data-db-0 is being moved")
    wait_until(lambda: all(m in db.kubectl("get", "events") for m in messages), "both pods wait")
    change = ("patch", "pvc", "data-db-0", "-p", '{"spec":{"volumeName":"other"}}')
    assert "immutable" in db.kubectl(*change, is_ok=False)

    db.kubectl("create", "role", "mover", "--verb=create", "--resource=pods")
    rule = {"apiGroups": [GROUP], "resources": ["backups/move"], "verbs": ["create"]}
    db.kubectl("patch", "role", "mover", "-p", json.dumps({"rules": [rule]}))
    db.kubectl("create", "rolebinding", "mover", "--role=mover", "--user=bob")
    db.kubectl("create", "rolebinding", "editor", "--clusterrole=edit", "--user=ada")
    request = ("create", "--raw", f"{BACKUPS_PATH}{db.namespace}/move", "-f", "-")
    body = json.dumps({"volume": "nothing"})
    for user, error in (("bob", "cannot update"), ("ada", "has no claim nothing")):
        assert error in db.kubectl(*request, "--as", user, given=body, is_ok=False)


@pytest.mark.slow
def test_a_full_target_stops_no_pod(db: Writer) -> None:
    storage = db.agents()[1].directory / "data" / "storage"
    (db.files() / "large").write_bytes(os.urandom(2 << 20))
    pod = db.kubectl("get", "pod", "db-0", "-o", "jsonpath={.metadata.uid}")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "small", storage], check=True)
    try:
        assert "the move needs 2.0 MiB, but the disk of" in db.fail(*MOVE)
    finally:
        subprocess.run(["umount", storage], check=True)
    assert db.kubectl("get", "pod", "db-0", "-o", "jsonpath={.metadata.uid}") == pod


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_no_kill_loses_a_write(db: Writer) -> None:
    cluster, chance = db.cluster, Random(1)  # noqa: S311 - not for secrets
    (db.files() / "large").write_bytes(content := os.urandom(30 << 20))
    for step in ("copying to", "stopping", "copying the last", "switching", "starting"):
        for victim in (*db.agents(), cluster):
            move = db.succeed(*MOVE, "--no-wait", "-o", "name").strip()
            while (current := db.backups.run("show", move))["phase"] in ("Pending", "Running"):
                if current["step"].startswith(step):
                    break
            threading.Event().wait(chance.uniform(0, 0.15))
            victim.kill()
            cluster.restart() if victim is cluster else victim.start()  # type: ignore[union-attr]
            wait_until(lambda m=move: db.backups.run("show", m)["finished_at"], "the end", 400)  # type: ignore[misc]
            db.assert_nothing_is_lost()
            assert (db.files() / "large").read_bytes() == content
            wait_until(lambda: len(listed(db)) == 2, "no other copy is left")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_lost_node_s_volumes_come_back(db: Writer) -> None:
    lost, old = db.agents()[0], db.files()
    name, recover = lost.directory.name, f"decube volumes recover --from {lost.directory.name}"
    admin = logged_in(db.cluster, "cluster-admin")
    (old / "saved").touch()
    backup = db.backups.run("create")["id"]
    assert all(volume["last_backup"] for volume in listed(db))
    (old / "later").touch()
    cut_power(lost)
    try:
        wait_until(lambda: recover in db.decube("why", "statefulset/db").stdout, "the remedy", 180)
        assert "volumes recover" in db.fail(*MOVE)
        db.kubectl("delete", "pod", "db-0", "--wait=false")  # as its eviction does later
        assert recover in db.decube("why", "statefulset/db").stdout
        assert recover in " ".join(admin("doctor").stdout.split())
        assert "--yes" in db.fail("volumes", "recover", "data-db-0")
        output = db.succeed("volumes", "recover", "--from", name, "--yes")
        assert f" old, from the backup {backup}" in output
        db.wait_for_writes()
        assert {path.name for path in db.files().iterdir()} == {"log", "saved"}
    finally:
        restore_power(lost)
    log = (old / "log").read_text()
    wait_until(lambda: all(v["used_bytes"] for v in listed(db)), "the node has returned")
    assert {volume["status"] for volume in listed(db) if volume["node"] == name} == {"Released"}
    db.kubectl("delete", "namespace", db.namespace)
    db.cluster.kubectl("create", "namespace", db.namespace)
    assert (old / "later").exists()
    assert (old / "log").read_text() == log


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_restored_namespace_recovers_from_the_backup_that_it_came_from(db: Writer) -> None:
    """The recovery refused that backup. The new owner of the name must get no more than that."""
    restored, other = (db.backups.run("create")["id"] for _ in range(2))
    db.kubectl("delete", "namespace", db.namespace)
    db.backups.run("restore", restored)
    db.kubectl("rollout", "status", "statefulset/db")
    started_at = db.backups.run("show", restored)["created_at"][:19]
    assert {v["last_backup"][:19] for v in listed(db) if v["status"] == "Bound"} == {started_at}

    db.kubectl("create", "rolebinding", "owner", "--clusterrole=admin", "--user=owner")
    path = f"{BACKUPS_PATH}{db.namespace}"

    def plan_as_owner(backup: str = "") -> str:
        request = {"volume": "data-db-0", "from_backup": True, "backup": backup, "is_dry_run": True}
        command = ("create", "--as=owner", "--raw", f"{path}/move", "-f", "-")
        return str(json.loads(db.kubectl(*command, given=json.dumps(request)))["backup"])

    lost = db.agents()[0]
    cut_power(lost)
    try:
        db.kubectl("delete", "node", lost.directory.name)
        assert plan_as_owner() == restored
        with pytest.raises(AssertionError, match="lacks the files"):
            plan_as_owner(other)
        assert restored not in db.kubectl("get", "--as=owner", "--raw", path)
        assert f"backup {restored}" in db.succeed("volumes", "recover", "data-db-0", "--yes")
    finally:
        restore_power(lost)
