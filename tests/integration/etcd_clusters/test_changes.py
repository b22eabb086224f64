"""Administrators change the members of a cluster, and cannot break it by mistake."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.peers import etcd_of
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def test_another_member_leads_after_a_switchover(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        leader, target = cluster.leader, cluster.followers[0]
        planned = leader.ask("switchover", target.name, "--dry-run")
        assert planned["steps"] == [f"{target.name} leads instead of {leader.name}"]
        assert cluster.leader is leader
        # The command works on each machine.
        cluster.followers[1].run("switchover", target.name)
        assert cluster.leader is target
        assert f"{target.name} leads already" in leader.run("switchover", target.name, code=5)
        assert "there are m1, m2, m3" in leader.run("switchover", "m9", code=3)
        leader.run("switchover")
        assert cluster.leader is not target
        assert f"{target.name} leads" in leader.run("history")


def test_a_pause_stops_changes_until_it_ends(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.followers[0]
        machine.run("pause", "--dry-run")
        assert not machine.ask("status")["paused"]
        machine.run("pause")
        assert "paused" in machine.run("status")
        rejected = machine.run("replace", machine.name, "--yes", code=5)
        assert "`decube cluster resume` ends the pause" in rejected
        machine.run("resume")
        assert not machine.ask("status")["paused"]
        actions = [event["action"] for event in machine.ask("history")]
        assert actions == ["paused automatic changes", "resumed automatic changes"]


def test_a_replaced_leader_joins_as_a_new_member(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.form()
        machine = cluster.leader
        machine.put("greeting", "hello")
        old = machine.ask("status")["machines"]
        assert "--yes is required" in machine.run("replace", machine.name, code=2)
        machine.run("replace", machine.name, "--yes")
        wait_until(lambda: list(machine.directory.glob("member.*.removed")), "it left")
        wait_until(lambda: machine.is_voting, "it votes again")
        assert machine.get("greeting") == "hello"
        ids = {member["name"]: member["member_id"] for member in machine.ask("members")}
        assert (
            ids[machine.name]
            != {member["name"]: member["member_id"] for member in old}[machine.name]
        )


def test_a_member_stays_if_the_others_have_no_majority(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        dead, alive = cluster.followers
        dead.cut_power()
        rejected = alive.run("replace", alive.name, "--yes", code=5)
        assert f"{alive.name} cannot be removed: 1 of the other 2 members respond" in rejected
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_the_only_member_is_never_removed(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        rejected = cluster.machines[0].run("replace", "m1", "--yes", code=5)
        assert "m1 is the only member: its data would be lost" in rejected


def test_a_cluster_grows_to_three_members(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        first = cluster.machines[0]
        first.put("greeting", "hello")
        assert "2 more machines join" in first.run("resize", "3", "--dry-run")
        others = [cluster.add(), cluster.add()]
        cluster.start(*others)
        for other in others:
            wait_until(lambda other=other: other.logged("waits as a spare"), "it is a spare")
        assert "m2, m3 joins" in first.run("resize", "3")
        cluster.wait_until_complete()
        assert others[1].get("greeting") == "hello"


def test_a_cluster_shrinks_to_its_leader(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        # The leader must stay for the 5 s after the start in which etcd rejects a removal.
        cluster.common["etcd"] = {**cluster.etcd, "electionTimeout": 5000}
        cluster.form()
        leader = cluster.leader
        leader.put("greeting", "hello")
        assert "--yes is required" in leader.run("resize", "1", code=2)
        leader.run("resize", "1", "--yes")
        wait_until(lambda: cluster.member_names() == [leader.name], "the others are removed")
        assert leader.get("greeting") == "hello"


def test_an_upgrade_is_checked_before_it_starts(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, etcd_version="3.5") as cluster:
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.leader
        rejected = machine.run("upgrade", "3.7", code=5)
        assert " has no etcd 3.6" in rejected
        assert "cluster.etcd_binaries" in rejected  # the hint had only a name that servers reject
        assert "cannot go back to 3.4" in machine.run("upgrade", "3.4", code=5)
        assert " has no etcd 3.6: it has 3.5" in machine.run("upgrade", "3.6", code=5)
        assert "is not a version such as 3.7.1" in machine.run("upgrade", "latest", code=2)
        assert "restart with etcd 3.5, the leader last" in machine.run("upgrade", "3.5")
        cluster.followers[0].cut_power()
        assert "all members must run before an upgrade" in machine.run("upgrade", "3.5", code=5)


def test_all_members_move_to_another_version(tmp_path: Path) -> None:
    installed = tmp_path / "opt"
    installed.mkdir()
    for line in ("3.4", "3.5"):
        (installed / f"etcd-{line}").symlink_to(etcd_of(line))
    with managed_cluster(tmp_path, etcd_version="3.4") as cluster:
        cluster.common["etcd"] = {
            "binary": str(installed / "etcd-3.4"),
            "binaries": str(installed),
        }
        cluster.start()
        cluster.wait_until_complete()
        machine = cluster.machines[0]
        planned = machine.ask("upgrade", "3.5", "--dry-run")
        assert planned["steps"] == ["all members restart with etcd 3.5, the leader last"]
        machine.run("upgrade", "3.5")

        def has_moved() -> bool:
            versions = [member["version"] for member in machine.ask("members")]
            return all(version.startswith("3.5.") for version in versions)

        wait_until(has_moved, "all members run etcd 3.5")
        assert machine.ask("status")["version"] == "3.5"
