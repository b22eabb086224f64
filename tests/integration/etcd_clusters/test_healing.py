"""Members that fail, lose their disk or are removed come back without a command."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.error import HTTPError

import pytest
from tests.support.etcd_clusters.managed_cluster import ManagedMachine, managed_cluster
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path


def test_etcd_is_started_again_after_it_was_killed(tmp_path: Path) -> None:
    """The log named an empty cause."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        killed = cluster.leader
        killed.kill_etcd()
        wait_until(lambda: killed.logged("it was ended by SIGKILL"), "the manager notices it")
        assert not killed.logged('"cause": ""')
        cluster.wait_until_complete()
        assert cluster.member_names() == ["m1", "m2", "m3"]


@pytest.mark.parametrize("lost", ["leader", "follower"])
def test_a_machine_that_lost_its_disk_joins_as_a_new_member(tmp_path: Path, lost: str) -> None:
    """Etcd itself panics, or joins in silence and has forgotten what it confirmed."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.put("greeting", "hello")
        machine = cluster.leader if lost == "leader" else cluster.followers[0]
        old = member_id(machine)
        machine.lose_disk()
        wait_until(
            lambda: machine.is_voting and member_id(machine) not in {old, ""}, "it votes again"
        )
        assert machine.get("greeting") == "hello"
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_a_new_member_keeps_its_data_when_etcd_is_killed(tmp_path: Path) -> None:
    """It was compared with the member before it, taken for removed, and copied all data again."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.followers[0]
        machine.lose_disk()
        wait_until(lambda: machine.logged("joins the cluster as a learner"), "it joins")
        wait_until(lambda: any(machine.directory.glob("member/wal/*.wal")), "it has data")
        machine.kill_etcd()
        wait_until(lambda: machine.logged("etcd ended"), "the manager notices it")
        cluster.wait_until_complete()
        assert not list(machine.directory.glob("member.*.removed"))


def test_a_member_that_was_removed_joins_again(tmp_path: Path) -> None:
    """Etcd ends with exit code 0 then, and its data can never be used again."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.followers[0]
        old = member_id(machine)
        wait_until(lambda: remove(cluster.leader, old), "etcd accepts the removal")
        wait_until(
            lambda: machine.is_voting and member_id(machine) not in {old, ""}, "it votes again"
        )
        assert list(machine.directory.glob("member.*.removed"))


def test_a_spare_machine_replaces_a_dead_one(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["healthCheckTimeout"] = "3s"
        cluster.start()
        cluster.wait_until_complete()
        spare = cluster.add()
        cluster.start(spare)
        wait_until(lambda: spare.logged("waits as a spare"), "the fourth machine is a spare")
        dead = cluster.followers[0]
        dead.cut_power()
        wait_until(lambda: spare.is_voting, "the spare machine votes")
        names = {"m1", "m2", "m3", "m4"} - {dead.name}
        assert set(cluster.member_names()) == names


def test_a_machine_with_the_address_of_another_removes_nobody(tmp_path: Path) -> None:
    """A wrong peerAddr removed the member that runs there."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        victim = cluster.followers[0]
        wrong = cluster.add()
        wrong.settings["peerAddr"] = victim.settings["peerAddr"]
        cluster.start(wrong)
        wait_until(lambda: wrong.logged("runs with the peer address of this machine"), "it says so")
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_an_adopted_etcd_moves_to_a_new_address(tmp_path: Path) -> None:
    """The manager waited forever for an etcd that listened elsewhere."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        machine.put("greeting", "hello")
        machine.kill_manager()
        machine.client_port, machine.peer_port = free_port(), free_port()
        machine.settings["clientAddr"] = f"127.0.0.1:{machine.client_port}"
        machine.settings["peerAddr"] = f"127.0.0.1:{machine.peer_port}"
        cluster.start()
        cluster.wait_until_complete()
        assert machine.get("greeting") == "hello"
        wait_until(
            lambda: str(machine.peer_port) in str(machine.call("cluster/member/list")),
            "the cluster knows the new peer address",
        )


def remove(leader: ManagedMachine, member: str) -> bool:
    """Remove a member. etcd rejects that until its members were connected for 5 s."""
    try:
        leader.call("cluster/member/remove", {"ID": member})
    except HTTPError:
        return False
    return True


def member_id(machine: ManagedMachine) -> str:
    """Return the id that etcd reports for itself."""
    status = machine.status()
    return str(status["header"]["member_id"]) if status else ""
