"""Databases that have free space, or none."""

from __future__ import annotations

from base64 import b64encode
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING
from urllib.error import HTTPError

import pytest
from tests.support.etcd_clusters.managed_cluster import ManagedMachine, managed_cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

MEGABYTE = 1 << 20


def database_bytes(machine: ManagedMachine) -> int:
    """Return the size of a member's database file."""
    status = machine.status()
    return int(status["dbSize"]) if status else 0


def fill(machine: ManagedMachine, megabytes: int) -> None:
    """Overwrite one key, so that the history grows."""
    for _ in range(megabytes):
        machine.put("large", "x" * MEGABYTE)


@pytest.mark.slow
def test_free_space_is_returned_on_all_members(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["defragmentation"] = {"minSize": 8 * MEGABYTE}
        cluster.start()
        cluster.wait_until_complete()
        leader = cluster.leader
        fill(leader, 12)
        revision = leader.put("greeting", "hello")
        leader.call("kv/compaction", {"revision": str(revision), "physical": True})

        def are_defragmented() -> bool:
            cluster.put("small", "x")  # etcd counts freed pages only at the next write
            return all(0 < database_bytes(member) < 8 * MEGABYTE for member in cluster.machines)

        wait_until(are_defragmented, "all members have returned their free space")
        assert cluster.leader.get("greeting") == "hello"


def test_a_full_database_accepts_writes_again(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 16 * MEGABYTE}
        cluster.start()
        cluster.wait_until_complete()
        leader = cluster.leader

        def is_full() -> bool:
            try:
                for _ in range(16):
                    leader.put("large", "x" * (MEGABYTE // 16))
            except HTTPError:
                return True
            return False

        wait_until(is_full, "the database is full")
        wait_until(lambda: not is_full(), "the cluster accepts writes again")
        wait_until(lambda: not leader.call("maintenance/alarm").get("alarms"), "no alarm is left")
        # Although only recent revisions had filled it, which a compaction usually keeps.
        assert database_bytes(leader) < 8 * MEGABYTE


def test_a_database_that_needs_its_space_is_reported_until_keys_are_deleted(tmp_path: Path) -> None:
    """After deletions, writes failed until the next try, for up to an hour."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 16 * MEGABYTE}
        cluster.start()
        cluster.wait_until_complete()
        written = 0

        def is_reported() -> bool:
            nonlocal written
            try:
                machine.put(f"large{written}", "x" * MEGABYTE)
                written += 1
            except HTTPError:
                return machine.logged("or raise etcd.quotaBackendBytes")
            return False

        wait_until(is_reported, "the machine says that the space is needed")
        # A write that got no response in time can have been done.
        assert machine.count("large") in (written, written + 1)

        keys = {"key": b64encode(b"large1").decode(), "range_end": b64encode(b"large2").decode()}
        machine.call("kv/deleterange", keys)
        wait_until(lambda: accepts_writes(machine), "the cluster accepts writes again")


def accepts_writes(machine: ManagedMachine) -> bool:
    try:
        return bool(machine.put("new", "x" * MEGABYTE))
    except HTTPError:
        return False


@pytest.mark.slow
def test_a_higher_quota_reaches_an_adopted_etcd(tmp_path: Path) -> None:
    """Its restart waited for the end of the alarm, which waited for the restart."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 8 * MEGABYTE}
        cluster.form()
        with suppress(HTTPError):
            for number in count():
                machine.put(f"large{number}", "x" * MEGABYTE)
        machine.kill_manager()
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 64 * MEGABYTE}
        pid = machine.etcd_pid
        cluster.start()
        machine.wait_until_healthy()
        assert machine.etcd_pid != pid
        assert accepts_writes(machine)


@pytest.mark.slow
def test_room_is_made_while_a_restart_waits_for_a_lost_machine(tmp_path: Path) -> None:
    """Changed settings kept the managers from compacting until all members were back."""
    with managed_cluster(tmp_path, 3) as cluster:
        *remaining, lost = cluster.machines
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 8 * MEGABYTE}
        cluster.form()
        for machine in cluster.machines:
            machine.kill_manager()
        lost.kill_etcd()
        wait_until(lambda: accepts_writes(remaining[0]), "the others have a leader")
        while accepts_writes(remaining[0]):
            pass  # Only the history of one key grows.
        assert remaining[0].call("maintenance/alarm")["alarms"]
        cluster.common["etcd"] = {**cluster.etcd, "quotaBackendBytes": 8 * MEGABYTE + 1}
        cluster.start(*remaining)
        wait_until(lambda: accepts_writes(remaining[0]), "the cluster accepts writes again")
