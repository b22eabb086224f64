"""A member whose data is damaged or differs gets that of the others."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import ManagedMachine, managed_cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def damage(machine: ManagedMachine) -> None:
    """Overwrite the database file with zeros, and end etcd."""
    database = machine.directory / "member" / "snap" / "db"
    machine.kill_etcd()
    with database.open("rb+") as file:
        file.write(bytes(database.stat().st_size))


def test_damaged_data_is_replaced(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.put("greeting", "hello")
        machine = cluster.followers[0]
        damage(machine)
        wait_until(lambda: list(machine.directory.glob("member.*.damaged")), "it is set aside")
        cluster.wait_until_complete()
        assert machine.get("greeting") == "hello"
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_damaged_data_stays_without_a_majority(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine, other = cluster.followers
        other.cut_power()
        damage(machine)
        wait_until(lambda: machine.logged("the data is damaged, but stays"), "it says why it waits")
        assert not list(machine.directory.glob("member.*.damaged"))
        cluster.start(other)
        cluster.wait_until_complete()
        assert list(machine.directory.glob("member.*.damaged"))


def test_a_corrupt_member_is_replaced(tmp_path: Path) -> None:
    """The alarm is that of etcd's own check; here the test raises it."""
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.leader
        machine.put("greeting", "hello")
        member = machine.status()["header"]["member_id"]
        alarm = {"action": "ACTIVATE", "memberID": member, "alarm": "CORRUPT"}
        cluster.followers[0].call("maintenance/alarm", alarm)
        wait_until(lambda: list(machine.directory.glob("member.*.corrupt")), "it is set aside")
        cluster.wait_until_complete()
        cluster.put("greeting", "again")
        assert machine.get("greeting") == "again"
        assert cluster.member_names() == ["m1", "m2", "m3"]
