"""Without a location, a node holds a copy of the server's backups and snapshots."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_defaults import DEFAULTS
from tests.integration.backups.test_servers import SECRET
from tests.integration.backups.test_volumes import Application
from tests.support.cli import InnerCli
from tests.support.nodes.agent import Agent, Cluster, cluster_of_one
from tests.support.nodes.containerd import private_containerd
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.servers import EtcdProcess

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    settings = {**DEFAULTS, "DECUBE_NODE_ID": "server", "DECUBE_CLUSTER_SECRET": SECRET}
    with restic_on_path(directory), cluster_of_one(directory, **settings) as running:
        yield running


def original(cluster: Cluster, path: str) -> Path:
    return cluster.directory / "data" / path


def copy(cluster: Cluster, path: str) -> Path:
    return cluster.agents[0].directory / "data" / "copies" / "server" / path


def files(top: Path) -> set[str]:
    return {str(path.relative_to(top)) for path in top.rglob("*") if path.is_file()}


def create_and_wait_for_copy(backups: Backups) -> str:
    backup = str(backups.run("create")["id"])
    wait_until(lambda: backups.run("show", backup)["copies"] == ["one"], "the copy", 60)
    return backup


def test_a_copy_follows_deletions_and_outlasts_the_loss_of_its_original(cluster: Cluster) -> None:
    shop = Application(cluster, "shop").start()
    backups, data, folder = shop.backups, shop.files() / "data", "backups/shop"
    backups.run("schedule", "--off")
    data.write_bytes(os.urandom(3 << 20))
    first = create_and_wait_for_copy(backups)
    key = next(copy(cluster, folder).glob("volumes/keys/*"))
    inode = key.stat().st_ino
    data.write_bytes(content := os.urandom(3 << 20))
    second = create_and_wait_for_copy(backups)
    assert key.stat().st_ino == inode

    backups.text("delete", first, "--yes")
    wait_until(
        lambda: files(copy(cluster, folder)) == files(original(cluster, folder)), "the prune", 60
    )
    assert backups.phases() == {second: "Succeeded"}

    # The emptied server begins repositories with other keys.
    shutil.rmtree(original(cluster, folder))
    data.write_bytes(b"later")
    create_and_wait_for_copy(backups)
    wait_until(lambda: backups.run("list")["backups"][1]["server"].startswith("one:"), "a row", 60)
    backups.run("verify", second)
    backups.run("restore", second, "--volume", "data", "--to-volume", "old")
    assert (shop.files("old") / "data").read_bytes() == content

    administrator, options = logged_in(cluster, "cluster-admin"), ("--yes", "--now")
    assert (
        f"backup shop/{second}"
        in administrator("nodes", "retire", "one", "--dry-run", *options).stdout
    )
    rejected = administrator("nodes", "retire", "one", *options)
    assert rejected.returncode
    assert "--lose-backups" in rejected.stderr
    assert json.loads(cluster.kubectl("get", "node", "one", "-o", "json"))["kind"] == "Node"


def test_a_node_gets_snapshots_that_only_the_cluster_secret_opens(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.kubectl("create", "configmap", "marker", "--from-literal=a=readable")
    created = logged_in(cluster, "edit").succeed("snapshots", "create", "-o", "name")
    snapshot = created.strip().rpartition("/")[2]
    folder = copy(cluster, f"snapshots/{snapshot}")
    wait_until((folder / "manifest.json").exists, "the copy", 60)
    assert (folder / "chunk-0").read_bytes().startswith(b"age-encryption.org")
    restore = (
        "snapshots",
        "restore",
        "--from",
        str(copy(cluster, "")),
        "--data-dir",
        str(tmp_path),
    )
    rescuer = InnerCli(reason="it restores the files of a node into a new data directory")
    assert "secret" in rescuer(*restore).stderr
    rescuer.with_variables(DECUBE_CLUSTER_SECRET=SECRET).succeed(*restore)


@pytest.mark.slow  # The unit tests have the rules; this adds restic.
def test_damage_at_the_source_reaches_no_copy(cluster: Cluster) -> None:
    cluster.kubectl("create", "namespace", "rot")
    backups, folder = Backups(cluster, "rot"), "backups/rot/objects"
    create_and_wait_for_copy(backups)
    saved = {path: path.read_bytes() for path in copy(cluster, folder).glob("data/*/*")}
    lost, shortened = original(cluster, folder).glob("data/*/*")
    lost.unlink()
    whole = shortened.read_bytes()
    shortened.write_bytes(whole[:-1])
    create_and_wait_for_copy(Backups(cluster))  # Its pass has looked at all namespaces.
    shortened.write_bytes(whole)
    create_and_wait_for_copy(Backups(cluster))
    assert {path: path.read_bytes() for path in copy(cluster, folder).glob("data/*/*")} == saved


@pytest.mark.slow  # It waits a minute for the deployment to settle.
def test_a_new_volume_is_backed_up_and_copied_unasked(cluster: Cluster) -> None:
    backups = Application(cluster, "new").start().backups

    def is_copied() -> bool:
        return any(backup["copies"] for backup in backups.run("list")["backups"])

    wait_until(is_copied, "the first backup", 200)
    assert list(backups.phases().values()) == ["Succeeded"]


@pytest.mark.slow  # two servers, and a failover
def test_a_backup_is_restored_from_the_copy_of_a_dead_server(tmp_path: Path) -> None:
    with ExitStack() as stack:
        stack.enter_context(restic_on_path(tmp_path))
        containerd = stack.enter_context(private_containerd())
        stack.enter_context(containerd.network.entered())
        containerd.set_network(has_pods=False)
        (etcd := stack.enter_context(EtcdProcess(tmp_path))).ensure_started()

        def start(name: str) -> Cluster:
            (tmp_path / name).mkdir()
            settings = DEFAULTS | {
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_STORE_LEADER_TTL": "5s",
                "DECUBE_CLUSTER_SECRET": SECRET,
                "DECUBE_NODE_ID": name,
            }
            server = stack.enter_context(Cluster(tmp_path / name, **settings))
            server.ensure_started()
            return server

        first, second = start("a"), start("b")
        second.agents.append(agent := Agent(first, containerd, "one", "127.0.0.1"))
        agent.start()
        stack.callback(agent.stop)
        shop = Application(second, "shop").start()
        (shop.files() / "data").write_text("saved")
        backup = create_and_wait_for_copy(shop.backups)
        first.kill()
        shutil.rmtree(first.directory / "data")
        agent.stop()  # Agents do not learn of servers on loopback.
        agent.set_option("--server", second.kubernetes_address)
        agent.start()

        def is_located() -> bool:
            return any(found["server"] == "one:a" for found in shop.backups.run("list")["backups"])

        wait_until(is_located, "the copy is found", 60)
        shop.backups.run("verify", backup)
        shop.backups.run("restore", backup, "--volume", "data", "--to-volume", "old")
        assert (shop.files("old") / "data").read_text() == "saved"
        shop.backups.text("delete", backup, "--yes")
        assert not list(agent.directory.glob("data/copies/a/backups/shop/*/data/*/*"))
