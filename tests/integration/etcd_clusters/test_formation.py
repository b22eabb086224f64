"""Empty machines form a cluster, and keep it through every kind of restart."""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.peers import ETCD_VERSIONS
from tests.support.waiting import pause, wait_until

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("version", ETCD_VERSIONS)
def test_three_empty_machines_form_a_cluster(tmp_path: Path, version: str) -> None:
    with managed_cluster(tmp_path, etcd_version=version) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.machines[0].put("greeting", "hello")
        assert cluster.machines[2].get("greeting") == "hello"
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_one_machine_is_a_cluster_alone(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.machines[0].put("greeting", "hello")
        assert cluster.machines[0].stop() == 0
        assert cluster.machines[0].status() is None
        cluster.start()
        cluster.wait_until_complete()
        assert cluster.machines[0].get("greeting") == "hello"


def test_two_of_three_machines_wait_for_the_third(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        first, second, third = cluster.machines
        cluster.start(first, second)
        wait_until(lambda: first.logged("found 2 of 3 machines"), "the first machine waits")
        assert not (first.directory / "member").exists()
        cluster.start(third)
        cluster.wait_until_complete()


def test_a_cluster_forms_after_etcd_could_not_start_on_most_machines(tmp_path: Path) -> None:
    """The others waited forever for the only machine with data. A power cut had the same effect."""
    with managed_cluster(tmp_path) as cluster:
        first, *late = cluster.machines
        with contextlib.ExitStack() as ports:
            for machine in late:
                ports.enter_context(socket.create_server(("127.0.0.1", machine.client_port)))
            cluster.start()
            for machine in late:
                wait_until(lambda machine=machine: machine.logged("etcd ended"), "etcd ends")
            wait_until(lambda: any(first.directory.glob("member/wal/*.wal")), "there is data")
        cluster.wait_until_complete()


def test_a_power_cut_of_all_machines_loses_nothing(tmp_path: Path) -> None:
    """e2d deleted good data after a full restart, and restored its last snapshot."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        revision = cluster.leader.put("greeting", "hello")
        for machine in cluster.machines:
            machine.cut_power()
        cluster.start()
        cluster.wait_until_complete()
        assert cluster.leader.get("greeting") == "hello"
        assert cluster.leader.put("greeting", "again") > revision


def test_a_new_manager_adopts_the_running_etcd(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        pid = machine.etcd_pid
        machine.kill_manager()
        assert machine.is_voting
        cluster.start()
        wait_until(lambda: machine.logged("adopts the running etcd"), "the manager adopts etcd")
        assert machine.etcd_pid == pid
        assert machine.stop() == 0
        assert machine.status() is None


def test_an_etcd_that_a_killed_manager_has_stopped_continues(tmp_path: Path) -> None:
    """A manager stops etcd for a moment to copy its data, and can be killed just then."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        pause(machine.etcd_pid)
        machine.kill_manager()
        cluster.start()
        cluster.wait_until_complete()


def test_initial_peers_bootstrap_while_discovery_fails(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["discovery"] |= {"type": "file", "file": str(tmp_path / "absent")}
        cluster.form()
        assert all(machine.logged("relies on initialPeers alone") for machine in cluster.machines)


@pytest.mark.slow
def test_initial_peers_recover_from_a_backup_while_discovery_fails(tmp_path: Path) -> None:
    """They waited for discovery, although all of them responded."""
    with managed_cluster(tmp_path) as cluster:
        cluster.common["discovery"] |= {"type": "file", "file": str(tmp_path / "absent")}
        cluster.common["snapshot"] = {"location": str(tmp_path / "backups")}
        cluster.common["restore"] = "auto"
        (tmp_path / "backups").mkdir()
        cluster.form()
        cluster.put("kept", "yes")
        cluster.machines[0].run("snapshot")
        for machine in cluster.machines:
            machine.cut_power()
            machine.remove_at_once(machine.directory)
        cluster.form()
        assert cluster.leader.get("kept") == "yes"


def test_the_status_says_that_discovery_fails(tmp_path: Path) -> None:
    """It only said that one of three machines was found."""
    with managed_cluster(tmp_path) as cluster:
        machine = cluster.machines[0]
        cluster.common["discovery"] = {"type": "file", "file": str(tmp_path / "absent")}
        cluster.start(machine)
        wait_until(lambda: machine.logged("machines; discovery fails"), "the machine waits")
        assert "discovery fails: cannot read" in machine.ask("status", code=7)["reason"]
