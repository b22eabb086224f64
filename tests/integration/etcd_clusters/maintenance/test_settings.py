"""Changed settings reach members that run on while their managers restart."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.etcd_clusters.managed_cluster import ManagedMachine, managed_cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def has_heartbeat(machine: ManagedMachine, milliseconds: int) -> bool:
    """Return whether etcd runs with this setting."""
    record = json.loads((machine.directory / "manager" / "etcd.pid").read_text())
    return f"--heartbeat-interval={milliseconds}" in record["arguments"]


def test_members_restart_in_turn_with_changed_settings(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["keepEtcdRunning"] = True
        cluster.start()
        cluster.wait_until_complete()
        pids = {machine: machine.etcd_pid for machine in cluster.machines}
        cluster.common["etcd"] = {**cluster.etcd, "heartbeatInterval": 150}
        for machine in cluster.machines:
            assert machine.stop() == 0
        cluster.start()
        written = 0

        def have_restarted() -> bool:
            nonlocal written
            cluster.put(f"key{written}", "value")
            written += 1
            return all(has_heartbeat(machine, 150) for machine in cluster.machines)

        wait_until(have_restarted, "all members have the new setting")
        cluster.wait_until_complete()
        assert all(machine.etcd_pid != pid for machine, pid in pids.items())
        assert cluster.leader.count("key") == written
