"""Machines without data begin no cluster while there can be data or backups elsewhere."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def test_a_spare_machine_waits_while_the_cluster_is_away(tmp_path: Path) -> None:
    """It bootstrapped a second cluster as soon as gossip took the machines with data for dead."""
    with managed_cluster(tmp_path, 1) as cluster:
        (first,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        spare = cluster.add()
        cluster.start(spare)
        wait_until(lambda: spare.logged("waits as a spare"), "the second machine is a spare")
        first.cut_power()
        wait_until(lambda: spare.logged("m1 has data, but is away"), "it waits for the first")
        cluster.start(first)
        wait_until(lambda: first.is_voting, "the first machine votes")
        assert not (spare.directory / "member").exists()


def test_a_backup_that_one_machine_has_prevents_an_empty_cluster(tmp_path: Path) -> None:
    """Without a common location, the first machine saw no backup, and the others followed it."""
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.start()
        cluster.wait_until_complete()
        *others, last = cluster.machines
        last.run("snapshot")
        for machine in cluster.machines:
            machine.cut_power()
        for machine in others:
            shutil.rmtree(machine.directory)
        shutil.rmtree(last.directory / "member")
        cluster.start()
        wait_until(lambda: last.logged("there is a backup of"), "the last machine objects")
        assert not any((machine.directory / "member").exists() for machine in cluster.machines)


def test_a_spare_machine_that_restarts_waits_for_the_cluster(tmp_path: Path) -> None:
    """It had forgotten the cluster, and bootstrapped a second one behind a broken network."""
    with managed_cluster(tmp_path, 1) as cluster:
        (first,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        spare = cluster.add()
        cluster.start(spare)
        wait_until(lambda: spare.logged("waits as a spare"), "the second machine is a spare")
        first.cut_power()
        spare.kill_manager()
        spare.log.unlink()
        cluster.start(spare)
        decided = ("m1 has data, but is away", "bootstraps a cluster")
        wait_until(lambda: any(map(spare.logged, decided)), "it decides what to do")
        assert not spare.logged("bootstraps a cluster")
        cluster.start(first)
        wait_until(lambda: first.is_voting, "the first machine votes")
        assert not (spare.directory / "member").exists()


def test_new_machines_wait_for_those_that_could_run_the_cluster(tmp_path: Path) -> None:
    """Three of six machines bootstrapped a cluster, although the others could have one already."""
    with managed_cluster(tmp_path) as cluster:
        others = list(cluster.machines)
        new = cluster.add(), cluster.add(), cluster.add()
        cluster.start(*new)
        decided = ("3 machines that discovery lists do not respond", "bootstraps a cluster")
        wait_until(lambda: any(map(new[0].logged, decided)), "they decide what to do")
        assert not new[0].logged("bootstraps a cluster")
        cluster.start(*others)
        wait_until(
            lambda: sum(member.is_voting for member in cluster.machines) == 3, "three members vote"
        )
        assert len(cluster.member_names()) == 3
