"""Backups of a managed cluster, and restores by command."""

from __future__ import annotations

import shutil
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.etcd_clusters.managed_cluster import (
    ManagedCluster,
    ManagedMachine,
    managed_cluster,
)
from tests.support.peers import etcd_of, peer
from tests.support.waiting import pause, wait_until

if TYPE_CHECKING:
    from pathlib import Path


def encrypted(cluster: ManagedCluster) -> None:
    """Encrypt the gossip, so that machines follow the orders of others."""
    cluster.common["gossip"] = {"keys": ["a secret of the test machines"]}


def wait_until_all_are_known(machine: ManagedMachine) -> None:
    """Wait until a machine has heard that the others have data, and of which cluster."""
    machine.wait_until_planned("restore", "--empty", "--replace-data", text="data on m1, m2, m3 by")


def restored(machine: ManagedMachine) -> bool:
    """Whether a machine votes in a cluster that has the data of the backup, and no later data."""
    try:
        return machine.is_voting and machine.get("kept") == "yes" and machine.get("late") is None
    except OSError:  # etcd stopped after the first question
        return False


def test_a_snapshot_is_created_and_listed(tmp_path: Path) -> None:
    """A list without backups was only the head of a table."""
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.start()
        cluster.wait_until_complete()
        (machine,) = cluster.machines
        assert "`decube cluster snapshot` creates one" in machine.run("snapshot", "list")
        revision = machine.put("greeting", "hello")
        created = machine.ask("snapshot")
        assert created["revision"] >= revision
        assert created["id"] in machine.run("snapshot", "list")
        assert "no backups" not in machine.run("snapshot", "list")
        assert "created" in machine.run("snapshot")
        assert created["manual"]
        machine.run("snapshot", "remove", created["id"], "--yes")
        assert created["id"] not in machine.run("snapshot", "list")
        machine.kill_manager()
        cluster.start(machine)
        machine.wait_until_healthy()
        wait_until(lambda: machine.ask("status")["last_backup"], "a new manager finds the backup")


def test_the_status_shows_a_lost_manager_and_keeps_its_backup(tmp_path: Path) -> None:
    """Its etcd kept running, so nothing seemed wrong, and the backup was "none yet"."""
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.form()
        lost, other, _ = cluster.machines
        lost.run("snapshot")
        wait_until(lambda: other.ask("status")["last_backup"], "the backup is known")
        lost.kill_manager()
        wait_until(lambda: other.ask("members")[0]["reason"], "the manager is missed")
        status = other.ask("status")
        assert status["machines"][0]["reason"] == "etcd runs, but its manager does not respond"
        assert status["machines"][0]["healthy"]
        assert status["last_backup"]


def test_a_restore_names_the_machine_that_has_a_newer_backup(tmp_path: Path) -> None:
    """It took an old backup of its own machine for the newest, and without one advised --empty."""
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.form()
        older, newer, without = cluster.machines
        wait_until_all_are_known(older)
        first = older.ask("snapshot")["created_at"][:19]
        wait_until(lambda: newer.ask("snapshot")["created_at"][:19] > first, "a second has passed")
        older.wait_until_planned("restore", "--replace-data", text="although m2 has a newer backup")
        assert "although" not in newer.run("restore", "--replace-data", "--dry-run")
        wait_until(
            lambda: "run this on m2" in without.run("restore", "--dry-run", code=3),
            "the machine without backups names the one with the newest",
        )


def test_a_running_cluster_goes_back_to_a_backup(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        encrypted(cluster)
        cluster.form()
        machine = cluster.machines[0]
        wait_until_all_are_known(machine)
        machine.put("kept", "yes")
        backup = machine.ask("snapshot")["id"]
        last = machine.put("late", "lost")
        assert "--replace-data" in machine.run("restore", "--snapshot", backup, code=5)
        arguments = ("restore", "--snapshot", backup, "--replace-data")
        planned = machine.ask(*arguments, "--dry-run")
        assert planned["loses"].startswith("replace the data on m1, m2, m3 by the state of")
        assert planned["loses"] in machine.run(*arguments, "--dry-run")
        assert "--yes is required to replace the data on m1" in machine.run(*arguments, code=2)
        assert machine.get("late") == "lost"
        machine.run(*arguments, "--yes")
        # The status was healthy while a single disk had the data.
        status = partial(
            InnerCli(reason="it asks the machine's manager"),
            "cluster",
            "status",
            "--config",
            str(machine.config),
        )
        wait_until(lambda: status().returncode == 0, "the restore has ended")
        assert len(machine.call("cluster/member/list")["members"]) == 3
        for member in cluster.machines:
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )
            assert list(member.directory.glob("member.*.replaced"))
        # The machines join at the same time, which etcd rejects and reports as errors.
        errors = [line for member in cluster.machines for line in member.logged_errors()]
        assert [line for line in errors if "learner" in line] == []
        # Watchers notice the jump, and no revision is used twice.
        assert machine.put("new", "yes") > last + 1_000_000
        assert "restored the cluster" in machine.run("history")


def test_one_surviving_disk_is_enough(tmp_path: Path) -> None:
    """Two of three disks are lost at once: no member can be added, because there is no majority."""
    with managed_cluster(tmp_path) as cluster:
        encrypted(cluster)
        cluster.form()
        survivor, *lost = cluster.machines
        wait_until_all_are_known(survivor)
        survivor.put("kept", "yes")
        # Otherwise the first can be a member again before the second is lost.
        for machine in lost:
            pause(machine.etcd_pid)
        for machine in lost:
            machine.lose_disk()
        wait_until(lambda: not survivor.ask("status", code=7)["healthy"], "the majority is lost")
        wait_until(
            lambda: "m2, m3 lost their data" in survivor.ask("status", code=7)["reason"],
            "the status names the cause, and not only timeouts",
        )
        backup = survivor.ask("snapshot")["id"]
        survivor.run("restore", "--snapshot", backup, "--replace-data", "--yes")
        for member in cluster.machines:
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )


@pytest.mark.parametrize("version", [pytest.param("3.4", marks=pytest.mark.slow), "3.7"])
def test_a_restarted_survivor_is_enough(tmp_path: Path, version: str) -> None:
    """An etcd that starts without a majority never responds, so its data could not be read."""
    with managed_cluster(tmp_path, etcd_version=version) as cluster:
        encrypted(cluster)
        cluster.form()
        survivor, *lost = cluster.machines
        survivor.put("kept", "yes")
        wait_until(lambda: survivor.get("kept"), "the survivor has the data")
        for machine in cluster.machines:
            machine.cut_power()
        for machine in lost:
            shutil.rmtree(machine.directory)
        cluster.start()
        wait_until(lambda: "waits for a majority" in survivor.run("status", code=7), "it waits")
        # A copy that failed, as on a full disk, was reported as a crash of the manager.
        unreadable = survivor.directory / "member" / "unreadable"
        unreadable.symlink_to("absent")
        assert "cannot copy the data of etcd" in survivor.run("snapshot", code=7)
        unreadable.unlink()
        backup = survivor.ask("snapshot")["id"]
        assert not (survivor.directory / "manager" / "lone-member").exists()
        survivor.run("restore", "--snapshot", backup, "--replace-data", "--yes")
        for member in cluster.machines:
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )


def test_a_machine_that_was_off_follows_when_it_comes_back(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        encrypted(cluster)
        cluster.form()
        first, second, absent = cluster.machines
        wait_until_all_are_known(first)
        first.put("kept", "yes")
        backup = first.ask("snapshot")["id"]
        first.put("late", "lost")
        absent.cut_power()
        first.run("restore", "--snapshot", backup, "--replace-data", "--yes")
        for member in (first, second):
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )
        cluster.start(absent)
        wait_until(lambda: restored(absent), "the third machine has the restored data")
        assert list(absent.directory.glob("member.*.replaced"))
        # A manager that starts again does not follow the same order again.
        first.kill_manager()
        first.kill_etcd()
        cluster.start(first)
        wait_until(lambda: restored(first), "the first machine continues")
        assert len(list(first.directory.glob("member.*.replaced"))) == 1


def test_without_encryption_each_machine_needs_the_command(tmp_path: Path) -> None:
    """Anyone in the network can forge plain gossip, and must not be able to remove data."""
    with managed_cluster(tmp_path) as cluster:
        cluster.form()
        first, *others = cluster.machines
        wait_until_all_are_known(first)
        first.put("kept", "yes")
        backup = first.ask("snapshot")["id"]
        first.put("late", "lost")
        arguments = ("restore", "--replace-data", "--yes")
        said = first.run(*arguments, "--snapshot", backup)
        assert "you run `decube cluster restore --replace-data` on m2, m3 too" in said
        wait_until(lambda: first.logged("must set the old data aside first"), "m1 waits")
        assert all(machine.get("late") == "lost" for machine in others)
        wait_until(lambda: "is replacing" in first.run("status", code=7), "the status warns")
        for machine in others:
            joins = "it joins the cluster that m1 bootstraps again"
            machine.wait_until_planned(*arguments, text=joins)
            assert joins in machine.run(*arguments)
        for member in cluster.machines:
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )


def test_a_lost_cluster_waits_for_the_decision(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"location": str(tmp_path / "backups")}
        (tmp_path / "backups").mkdir()
        cluster.form()
        cluster.machines[0].put("kept", "yes")
        cluster.machines[0].run("snapshot")
        for machine in cluster.machines:
            machine.cut_power()
            (machine.directory / "member").rename(machine.directory / "lost")
        cluster.start()
        machine = cluster.machines[1]
        wait_until(lambda: machine.logged("`decube cluster restore` restores it"), "they wait")
        machine.run("restore")
        for member in cluster.machines:
            wait_until(
                lambda member=member: restored(member), f"{member.name} has the restored data"
            )


def test_a_cluster_can_start_without_data(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        (machine,) = cluster.machines
        machine.put("kept", "yes")
        machine.run("restore", "--empty", "--replace-data", "--yes")
        wait_until(lambda: machine.logged("restored the cluster"), "it started again")
        assert machine.get("kept") is None
        unknown = machine.run("restore", "--snapshot", "backup-1", code=3)
        assert "there is no backup backup-1" in unknown


def test_a_new_cluster_gets_the_directory_of_its_backups(tmp_path: Path) -> None:
    """The machine only said that the directory did not exist, and waited for it."""
    backups = tmp_path / "new" / "backups"
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.common["snapshot"] = {"location": str(backups)}
        cluster.start()
        wait_until(lambda: machine.logged("restore --empty`, which creates it"), "it says a remedy")
        backups.parent.write_text("a file")
        said = machine.run("restore", "--empty", code=7)
        assert f"cannot create the directory {backups}" in said
        backups.parent.unlink()
        machine.run("restore", "--empty")
        cluster.wait_until_complete()
        assert machine.ask("snapshot")["location"].startswith(str(backups))


def test_the_revision_rises_with_a_backup_from_before_other_restores(tmp_path: Path) -> None:
    """It fell by a billion, and watches then received nothing."""

    def restore(backup: str) -> int:
        machine.put("late", "lost")
        machine.run("restore", "--snapshot", backup, "--replace-data", "--yes")
        wait_until(lambda: restored(machine), "the backup is restored")
        machine.wait_until_healthy()
        return machine.put("new", "yes")

    with managed_cluster(tmp_path, 1) as cluster:
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.form()
        (machine,) = cluster.machines
        machine.put("kept", "yes")
        first = machine.ask("snapshot")["id"]
        restore(first)
        second = machine.ask("snapshot")
        highest = restore(second["id"])
        shutil.rmtree(second["location"])
        assert restore(first) > highest


def test_a_dry_run_fails_where_the_restore_would(tmp_path: Path) -> None:
    """It passed without a working etcdutl, and the restore then stopped the cluster."""
    etcd, tool = tmp_path / "etcd", tmp_path / "etcdutl"
    etcd.write_text(f'#!/bin/sh\nexec {etcd_of("3.7")} "$@"\n')
    tool.write_text(f'#!/bin/sh\n[ "$1" != snapshot ] && exec {peer("etcdutl")} "$@"\n')
    for program in (etcd, tool):
        program.chmod(0o755)
    with managed_cluster(tmp_path, 1) as cluster:
        cluster.common["etcd"] = {"binary": str(etcd)}
        cluster.common["snapshot"] = {"interval": "0"}
        cluster.form()
        (machine,) = cluster.machines
        machine.put("kept", "yes")
        machine.run("snapshot")
        for option in ("--dry-run", "--yes"):
            assert "cannot restore" in machine.run("restore", "--replace-data", option, code=12)
        assert machine.get("kept") == "yes"


def test_a_restore_survives_the_expiry_of_its_backup(tmp_path: Path) -> None:
    """The old leader deleted it meanwhile, and the cluster stayed down without its data."""
    location = tmp_path / "backups"
    location.mkdir()
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {
            "location": str(location),
            "interval": "200ms",
            "retentionCount": 2,
            "verifyInterval": "0",
        }
        cluster.form()
        first, second = cluster.followers
        others = (second, cluster.leader)
        wait_until_all_are_known(first)
        first.put("kept", "yes")
        manual = first.ask("snapshot")
        second.put("other", "write")
        wait_until(lambda: not first.ask("snapshot", "list")[0]["manual"], "a scheduled backup")
        backup = first.ask("snapshot", "list")[0]["id"]
        arguments = ("restore", "--replace-data", "--yes")
        first.run(*arguments, "--snapshot", backup)

        def has_expired() -> bool:
            second.put("late", "lost")
            return not (location / "etcd-backups" / backup).exists()

        wait_until(has_expired, "retention deletes the backup")
        assert (location / "etcd-backups" / manual["id"]).exists()
        for machine in others:
            machine.wait_until_planned(*arguments, text="it joins the cluster")
            machine.run(*arguments)
        wait_until(lambda: restored(first), "the backup is restored")


def test_the_status_says_why_a_machine_cannot_restore(tmp_path: Path) -> None:
    """Only its log had the reason, in a traceback."""
    (tmp_path / "backups").mkdir()
    with managed_cluster(tmp_path) as cluster:
        cluster.common |= {"restore": "auto", "snapshot": {"location": str(tmp_path / "backups")}}
        cluster.form()
        first, _, last = cluster.machines
        first.put("kept", "yes")
        first.run("snapshot")
        for machine in cluster.machines:
            machine.cut_power()
            machine.remove_at_once(machine.directory)
        last.settings["etcd"] = {"binary": str(shutil.copy(etcd_of("3.7"), tmp_path / "etcd"))}
        cluster.start()
        wait_until(lambda: last.logged("needs etcdutl"), "the last machine cannot restore")
        assert not last.logged("a background task failed")
        wait_until(lambda: "needs etcdutl" in last.ask("members")[-1]["reason"], "it says why")
        (tmp_path / "etcdutl").symlink_to(peer("etcdutl"))
        wait_until(lambda: restored(last), "it has the restored data")
        (tmp_path / "etcd").unlink()
