"""A cluster of one becomes one of three and five, and shrinks again, with its data."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

SETTINGS = "/decube/cluster/settings"


def test_machines_join_while_the_files_change(tmp_path: Path) -> None:
    """The old machine removed each new one until its own file had the new size."""
    with managed_cluster(tmp_path, 1) as cluster:
        (first,) = cluster.machines
        cluster.start()
        cluster.wait_until_complete()
        first.put("greeting", "hello")
        cluster.common["requiredClusterSize"] = 3
        others = cluster.add(), cluster.add()
        cluster.start(*others)
        cluster.wait_until_complete()
        assert first.stop() == 0
        cluster.start(first)
        cluster.wait_until_complete()
        assert cluster.member_names() == ["m1", "m2", "m3"]
        assert not list(tmp_path.glob("m?/member.*.removed"))
        assert all(machine.get("greeting") == "hello" for machine in cluster.machines)


def test_a_cluster_grows_to_five_and_shrinks_to_one(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        cluster.put("greeting", "hello")
        spares = cluster.add(), cluster.add()
        cluster.start(*spares)
        wait_until(
            lambda: all(member.logged("as a spare") for member in spares), "two machines wait"
        )
        for size in (5, 3, 1):
            cluster.leader.put(SETTINGS, json.dumps({"size": size}))
            wait_until(lambda size=size: len(cluster.member_names()) == size, f"{size} members")
            wait_until(
                lambda size=size: sum(member.is_voting for member in cluster.machines) == size,
                f"{size} members vote",
            )
            assert cluster.leader.get("greeting") == "hello"
