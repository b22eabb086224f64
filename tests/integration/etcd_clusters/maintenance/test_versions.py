"""All members move to the version that the cluster wants, one after the other, under load."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.managed_cluster import (
    ManagedCluster,
    ManagedMachine,
    managed_cluster,
)
from tests.support.peers import etcd_of
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

SETTINGS = "/decube/cluster/settings"


def install(directory: Path, *lines: str) -> Path:
    """Install several versions of etcd in one directory."""
    directory.mkdir()
    for line in lines:
        (directory / f"etcd-{line}").symlink_to(etcd_of(line))
    return directory


def versions(cluster: ManagedCluster) -> set[str]:
    """Return the minor versions that the members run."""
    found = [machine.status() for machine in cluster.machines]
    return {status["version"].rpartition(".")[0] if status else "" for status in found}


def move(cluster: ManagedCluster, line: str) -> None:
    """Ask for a version, and write until all members run it. Each write must be possible."""
    cluster.leader.put(SETTINGS, json.dumps({"version": line}))
    written = 0

    def has_moved() -> bool:
        nonlocal written
        written += 1
        cluster.put(f"{line}/{written}", "value")
        return versions(cluster) == {line}

    wait_until(has_moved, f"all members run etcd {line}")
    cluster.wait_until_complete()
    assert cluster.leader.count(f"{line}/") == written


@pytest.mark.slow
def test_a_cluster_is_upgraded_and_downgraded(tmp_path: Path) -> None:
    opt = install(tmp_path / "opt", "3.6", "3.7")
    with managed_cluster(tmp_path, etcd_version="3.6") as cluster:
        cluster.common["etcd"] = {"binary": str(opt / "etcd-3.6"), "binaries": str(opt)}
        cluster.start()
        cluster.wait_until_complete()
        move(cluster, "3.7")
        for machine in cluster.machines:
            machine.cut_power()
        cluster.start()
        cluster.wait_until_complete()
        assert versions(cluster) == {"3.7"}
        move(cluster, "3.6")


def test_an_empty_machine_uses_the_version_of_the_cluster(tmp_path: Path) -> None:
    """After an upgrade it started the usual, older program, which ended again and again."""
    opt = install(tmp_path / "opt", "3.5", "3.7")
    snapshots = tmp_path / "snapshots"
    snapshots.mkdir()
    with managed_cluster(tmp_path, etcd_version="3.7") as cluster:
        cluster.common["snapshot"] = {"location": str(snapshots)}
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.put("greeting", "hello")
        cluster.leader.run("snapshot")
        cluster.common["restore"] = "auto"
        cluster.common["etcd"] = {"binary": str(opt / "etcd-3.5"), "binaries": str(opt)}

        def replace(*machines: ManagedMachine) -> None:
            for machine in machines:
                machine.cut_power()
                shutil.rmtree(machine.directory)
            cluster.start(*machines)
            cluster.wait_until_complete()
            assert versions(cluster) == {"3.7"}
            assert machines[0].get("greeting") == "hello"

        replace(cluster.followers[0])
        replace(*cluster.machines)


@pytest.mark.slow
def test_a_cluster_leaves_the_oldest_version(tmp_path: Path) -> None:
    opt = install(tmp_path / "opt", "3.4", "3.5")
    with managed_cluster(tmp_path, etcd_version="3.4") as cluster:
        cluster.common["etcd"] = {"binary": str(opt / "etcd-3.4"), "binaries": str(opt)}
        cluster.start()
        cluster.wait_until_complete()
        move(cluster, "3.5")


def test_an_empty_machine_joins_during_a_downgrade(tmp_path: Path) -> None:
    """Etcd rejected the new member until the downgrade ended, which needed all members."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.call("maintenance/downgrade", {"action": "ENABLE", "version": "3.6"})
        machine = cluster.followers[0]
        machine.lose_disk()
        wait_until(lambda: machine.logged("joins the cluster as a learner"), "it joins")
        cluster.wait_until_complete()


@pytest.mark.slow
def test_a_version_that_does_not_work_is_left_again(tmp_path: Path) -> None:
    opt = install(tmp_path / "opt", "3.6")
    broken = opt / "etcd-3.7"
    broken.write_text(
        '#!/bin/sh\n[ "$1" = --version ] && echo "etcd Version: 3.7.9" && exit\nexit 1\n'
    )
    broken.chmod(0o755)
    with managed_cluster(tmp_path, etcd_version="3.6") as cluster:
        cluster.common["etcd"] = {"binary": str(opt / "etcd-3.6"), "binaries": str(opt)}
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.put(SETTINGS, json.dumps({"version": "3.7"}))
        wait_until(
            lambda: any(machine.logged("returned to etcd 3.6") for machine in cluster.machines),
            "the first machine returns",
        )
        cluster.wait_until_complete()
        assert versions(cluster) == {"3.6"}
        wait_until(
            lambda: any(machine.logged("it failed, and is tried") for machine in cluster.machines),
            "the machine reports why it waits",
        )
