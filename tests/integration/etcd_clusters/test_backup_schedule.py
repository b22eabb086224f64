"""The leader's manager creates, deletes and verifies backups."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.peers import etcd_of
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.etcd_clusters.managed_cluster import ManagedMachine


def backups(machine: ManagedMachine, file: str = "manifest.json") -> list[str]:
    found = machine.directory.glob(f"manager/etcd-backups/*/{file}")
    return sorted(path.parent.name for path in found)


def test_the_first_backup_is_verified_and_old_ones_are_deleted(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.common["snapshot"] = {"interval": "100ms", "retentionCount": 2}
        cluster.start()
        cluster.wait_until_complete()
        wait_until(lambda: backups(machine, "verified.json"), "the first backup is verified")
        first = backups(machine)[0]

        def has_others() -> bool:
            machine.put("key", "value")
            return len(set(backups(machine)) - {first}) > 1

        wait_until(has_others, "there are new backups")
        assert backups(machine, "verified.json") == [first]


def test_old_backups_are_deleted_without_a_program_to_restore_them(tmp_path: Path) -> None:
    """Each trial failed before the deletion, so that the backups filled the disk."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.settings["etcd"] = {"binary": str(shutil.copy(etcd_of("3.7"), tmp_path / "etcd"))}
        cluster.common["snapshot"] = {"interval": "100ms", "retentionCount": 1}
        cluster.start()
        cluster.wait_until_complete()
        wait_until(lambda: machine.logged("needs etcdutl 3.7 to restore backups"), "the log has it")
        first = backups(machine)[0]

        def is_deleted() -> bool:
            machine.put("key", "value")
            return first not in backups(machine)

        wait_until(is_deleted, "the first backup is deleted")


def test_a_failed_verification_is_reported_until_one_passes(tmp_path: Path) -> None:
    """The next round skipped the verification, and cleared the problem."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.settings["etcd"] = {"binary": str(shutil.copy(etcd_of("3.7"), tmp_path / "etcd"))}
        cluster.common["snapshot"] = {"interval": "100ms"}
        cluster.start()
        machine.wait_until_healthy()
        wait_until(lambda: machine.logged("needs etcdutl"), "the verification has failed")
        published = set()

        def has_later_backups() -> bool:
            machine.put("key", "value")
            published.add(machine.ask("status")["last_backup"])
            return len(published) > 2

        wait_until(has_later_backups, "the status has later backups")
        assert "needs etcdutl" in machine.ask("status")["backup_problem"]

        (tmp_path / "etcdutl").symlink_to(Path(etcd_of("3.7")).with_name("etcdutl"))
        wait_until(lambda: not machine.ask("status")["backup_problem"], "the problem has ended")
        assert backups(machine, "verified.json")


def test_a_new_leader_creates_a_backup_at_once(tmp_path: Path) -> None:
    """It waited for up to an interval, although all backups can be lost with the old leader."""
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"interval": "1h"}
        cluster.form()
        heir = min(cluster.followers, key=backups)
        # The first round of a new manager finds its member following.
        heir.kill_manager()
        cluster.start(heir)
        heir.wait_until_healthy()
        heir.wait_until_planned("switchover", heir.name, text=heir.name)
        heir.run("switchover", heir.name)
        wait_until(lambda: backups(heir), "the new leader has a backup")
