"""Real faults of one server cause one mail each, and one when they are resolved."""

from __future__ import annotations

import json
import subprocess
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.alerts import (
    QUICK,
    add_mail_receiver,
    create_workloads,
    inbox,
    listed,
    run,
    simulated_node,
    wait_until_sent,
)
from tests.support.node import NodeProcess, QuickEtcd
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def write(node: NodeProcess, key: str, size_bytes: int) -> bool:
    try:
        body = {"value": "x" * size_bytes}
        owner = RestClient(f"unix:{node.environment['DECUBE_NODE_DATA_DIR']}/rest.sock", 30)
        owner.call("PUT", "/api/v1/key", query={"key": key}, body=body)
    except DecubeError:
        return False
    return True


def fill_store(node: NodeProcess) -> None:
    assert not all(write(node, f"filler/{number}", 500_000) for number in range(400))


def test_a_failing_backup_causes_one_mail_and_one_when_resolved(tmp_path: Path) -> None:
    """The server runs no jobs, and its restart forgets the failure without resolving it."""
    location, away = tmp_path / "backups", tmp_path / "away"
    settings = {"DECUBE_ALERTS_DELAY": "1s", "DECUBE_JOBS_ENABLED": "false"}
    with (
        inbox() as received,
        NodeProcess(tmp_path, DECUBE_SNAPSHOT_LOCATION=str(location), **settings) as node,
    ):
        node.ensure_started()
        assert "Alerts are off" in run(node, "alerts", "list")
        assert not (tmp_path / "data" / "alerts.ledger").exists()
        run(node, "snapshots", "create")
        location.rename(away)
        location.write_text("no directory")
        for _ in range(2):
            with pytest.raises(AssertionError):
                run(node, "snapshots", "create")
        add_mail_receiver(node, received)
        mail = received.wait_for("the last snapshot failed")
        assert "Next: `decube snapshots create`" in mail.get_content()
        wait_until_sent(node)
        node.kill()
        location.unlink()
        away.rename(location)
        node.ensure_started()

        # Another receiver's failure takes longer to fire than a false resolution would.
        run(
            node,
            "alerts",
            "receivers",
            "add",
            "dead",
            "--heartbeat=http://127.0.0.1:9",
            "--no-test",
        )
        received.wait_for("Error: AlertReceiver dead")
        assert "BackupFailed" in run(node, "alerts", "list")

        run(node, "snapshots", "create")
        resolved = received.wait_for("Resolved: Snapshot")
        assert resolved["In-Reply-To"] == mail["Message-ID"]
        states = [subject.split(" ")[0] for subject in received.subjects() if "Snapshot" in subject]
        assert states == ["Error:", "Resolved:"]


@contextmanager
def small_disk(mount_point: Path) -> Iterator[Path]:
    require("mounts")
    mount_point.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", mount_point], check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", mount_point], check=True)


def test_a_full_disk_causes_one_mail_and_one_when_resolved(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "disk") as disk,
        inbox() as received,
        NodeProcess(tmp_path, DECUBE_NODE_DATA_DIR=str(disk / "data"), **QUICK) as node,
    ):
        node.ensure_started()
        add_mail_receiver(node, received)
        wait_until((disk / "data" / "alerts.ledger").exists, "alerts are on")
        with (disk / "filler").open("wb", buffering=0) as filler, suppress(OSError):
            while filler.write(bytes(1 << 20)):
                pass
        fill_store(node)
        mail = received.wait_for("its disk is full")
        assert "free space on that disk" in mail.get_content()
        wait_until(
            lambda: "an alert was sent" in (tmp_path / "log").read_text(), "the server has noted it"
        )
        node.stop()
        (disk / "filler").unlink()
        node.ensure_started()
        received.wait_for("Resolved")
        assert listed(node) == []
        assert received.subjects() == ["Error: Server node-1", "Resolved: Server node-1"]


@pytest.mark.slow
def test_a_full_store_causes_one_mail_also_across_a_restart(tmp_path: Path) -> None:
    settings = {"DECUBE_ETCD_QUOTA_BACKEND_BYTES": "4000000", "DECUBE_ALERTS_DELAY": "4s"}
    with inbox() as received, NodeProcess(tmp_path, **settings) as node:
        node.ready_url += "?exclude=NOSPACE"
        node.ensure_started()
        add_mail_receiver(node, received)
        fill_store(node)
        received.wait_for("the store is full")
        wait_until_sent(node)
        node.kill()
        node.environment["DECUBE_ETCD_QUOTA_BACKEND_BYTES"] = "100000000"
        node.ensure_started()
        received.wait_for("Resolved")
        assert received.subjects() == ["Error: Server node-1", "Resolved: Server node-1"]


@pytest.mark.slow
def test_a_full_etcd_causes_one_mail_although_it_records_nothing(tmp_path: Path) -> None:
    (tmp_path / "etcd").mkdir()
    with QuickEtcd(tmp_path / "etcd", "--quota-backend-bytes=4000000") as etcd:
        etcd.ensure_started()
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        with inbox() as received, NodeProcess(tmp_path, **store, **QUICK) as node:
            node.ensure_started()
            add_mail_receiver(node, received)
            fill_store(node)
            received.wait_for("the store is full")
            node.stop()
            node.ready_url += "?exclude=NOSPACE"
            node.ensure_started()
            etcdctl = [require("etcdctl"), "--endpoints", etcd.etcd_address]
            deletion = [*etcdctl, "del", "--prefix", "filler/", "-w=json"]
            revision = json.loads(subprocess.check_output(deletion))["header"]["revision"]
            for step in (
                ("compact", "--physical", str(revision)),
                ("defrag",),
                ("alarm", "disarm"),
            ):
                subprocess.run([*etcdctl, *step], check=True)
            received.wait_for("Resolved: Store")
            about_store = [subject for subject in received.subjects() if "Store" in subject]
            assert about_store == ["Error: Store quota", "Resolved: Store quota"]


@pytest.mark.slow
def test_a_dead_node_with_several_workloads_causes_one_mail(tmp_path: Path) -> None:
    settings = {"DECUBE_ORCHESTRATOR_NODE_TIMEOUT": "15s", "DECUBE_ALERTS_DELAY": "6s"}
    with inbox() as received, Orchestrator(tmp_path, **settings) as server:
        server.ensure_started()
        add_mail_receiver(server, received)
        with simulated_node(server) as node:
            create_workloads(server)
            node.kill()
        mail = received.wait_for("has stopped reporting")
        for name in ("Deployment default/web", "Deployment default/api", "Service default/web"):
            assert name in mail.get_content()
        assert "check that the machine and its agent run" in mail.get_content()
        # The pods are evicted, and their successors find no node.
        server.kubectl("delete", "pods", "--all", "--wait=false")
        wait_until(lambda: "cannot be scheduled" in run(server, "top"), "the cause has changed")
        with simulated_node(server):
            received.wait_for("Resolved")
            assert listed(server) == []
        name = json.loads(server.kubectl("get", "nodes", "-o=json"))["items"][0]["metadata"]["name"]
        assert received.subjects() == [f"Error: Node {name}", f"Resolved: Node {name}"]
