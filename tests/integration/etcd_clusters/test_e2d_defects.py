"""What e2d did wrong, with files in its notation. Each test has the name of the right behaviour.

Others are in `test_formation` (a full restart) and `test_healing` (a member with an empty disk).
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd_clusters.managed_cluster import ManagedCluster, managed_cluster
from tests.support.waiting import wait_until

from decube.etcd_clusters.configuration.file import read_cluster_file
from decube.etcd_clusters.configuration.translation import translate
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def cluster_with_backup(directory: Path, size: int) -> Iterator[ManagedCluster]:
    """Provide a cluster with e2d's defaults whose data is in a backup."""
    (directory / "backups").mkdir()
    with managed_cluster(directory, size) as cluster:
        for machine in cluster.machines:
            del machine.settings["apiVersion"]
        cluster.common["snapshot"] = {
            "location": str(directory / "backups"),
            "interval": "1s",
            "retentionCount": 1,
        }
        cluster.start()
        cluster.wait_until_complete()
        cluster.leader.put("greeting", "hello")
        cluster.leader.run("snapshot")
        yield cluster


def lose_all_disks(cluster: ManagedCluster) -> None:
    for machine in cluster.machines:
        machine.cut_power()
        machine.remove_at_once(machine.directory)


def test_a_failing_backup_location_never_leads_to_an_empty_cluster(tmp_path: Path) -> None:
    """e2d logged the error, started without data, and then replaced its only backup."""
    with cluster_with_backup(tmp_path, 3) as cluster:
        lose_all_disks(cluster)
        (tmp_path / "backups").rename(tmp_path / "not-mounted")
        cluster.start()
        first = cluster.machines[0]
        wait_until(lambda: first.logged("/backups does not exist"), "the first machine waits")
        assert not any((machine.directory / "member").exists() for machine in cluster.machines)
        (tmp_path / "not-mounted").rename(tmp_path / "backups")
        cluster.wait_until_complete()
        assert first.get("greeting") == "hello"


def test_an_empty_cluster_does_not_replace_the_last_backup(tmp_path: Path) -> None:
    """e2d had one backup, and replaced it after a minute."""
    with cluster_with_backup(tmp_path, 1) as cluster:
        (machine,) = cluster.machines

        def scheduled_ids() -> set[str]:
            return {found["id"] for found in machine.ask("snapshot", "list") if not found["manual"]}

        earlier = scheduled_ids()
        machine.put("last", "write")
        wait_until(lambda: scheduled_ids() - earlier, "a scheduled backup is taken")
        before = scheduled_ids()
        lose_all_disks(cluster)
        cluster.common["restore"] = "never"
        cluster.start()
        cluster.wait_until_complete()
        assert machine.get("greeting") is None
        wait_until(lambda: scheduled_ids() - before, "the empty cluster has a backup")
        verified = scheduled_ids()  # The last verified one stays.
        machine.put("other", "value")
        wait_until(lambda: scheduled_ids() - verified, "it has a second one")
        second = scheduled_ids() - verified
        machine.put("other", "changed")
        wait_until(lambda: not second & scheduled_ids(), "that backup has expired")
        assert before & scheduled_ids()


def test_machines_need_no_initial_peers_to_find_each_other(tmp_path: Path) -> None:
    """e2d rejected its own files with several members and no `initialPeers`."""
    with managed_cluster(tmp_path) as cluster:
        addresses = [f"127.0.0.1:{machine.gossip_port}" for machine in cluster.machines]
        (tmp_path / "machines").write_text("\n".join(addresses))
        cluster.common["discovery"] = {"type": "file", "file": str(tmp_path / "machines")}
        cluster.start()
        cluster.wait_until_complete()
        assert cluster.member_names() == ["m1", "m2", "m3"]


def test_there_is_no_encryption_without_a_key() -> None:
    """Without a CA, e2d encrypted gossip with 32 zeros."""
    assert translate(read_cluster_file("", "test")).dependencies.gossip.keys == ()
    with pytest.raises(Invalid, match="recipients, or caKey"):
        translate(read_cluster_file("snapshot: {encryption: true}", "test"))
