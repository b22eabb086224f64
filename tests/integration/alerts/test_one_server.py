"""Real faults of one server cause one mail each, and one when they are resolved."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import msgspec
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
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.alerts.storage import decode_ledger
from decube.alerts.types import Outbox
from decube.client.rest import RestClient
from decube.daemon.problems.machine import ClockComparison
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import DecubeError
from decube.serving.node_info import NodeInfo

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


def test_a_failing_snapshot_causes_one_mail_and_one_when_resolved(tmp_path: Path) -> None:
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


@pytest.mark.slow  # Schedules count in minutes.
@pytest.mark.timeout(400)
def test_a_failing_scheduled_backup_causes_one_mail_and_one_when_resolved(tmp_path: Path) -> None:
    """It fails twice, and the server is killed in between."""
    (location := tmp_path / "location").mkdir()
    settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), **QUICK}
    with (
        restic_on_path(tmp_path),
        inbox() as received,
        Orchestrator(tmp_path, **settings) as server,
    ):
        server.ensure_started()
        add_mail_receiver(server, received)
        (location / "backups").mkdir(exist_ok=True)
        (obstacle := location / "backups" / "default").write_text("no directory")
        backups = Backups(server)
        backups.text("schedule", "* * * * *")
        mail = received.wait_for("the last backup has failed")
        assert "Next: `decube backups show" in mail.get_content()
        wait_until_sent(server)
        server.kill()
        server.ensure_started()
        wait_until(lambda: [*backups.phases().values()].count("Failed") > 1, "it fails again", 120)
        obstacle.unlink()
        assert received.wait_for("Resolved")["In-Reply-To"] == mail["Message-ID"]
        assert "Succeeded" in backups.phases().values()
        subject = "Backup default/default"
        # Another alert asks for a copy of the cluster secret, since backups now depend on it.
        subjects = [text for text in received.subjects() if "ClusterSecret" not in text]
        assert subjects == [f"Error: {subject}", f"Resolved: {subject}"]


def test_a_finding_of_doctor_about_the_machine_is_sent(tmp_path: Path) -> None:
    with inbox() as received, NodeProcess(tmp_path, DECUBE_ALERTS_DELAY="1s") as node:
        node.ensure_started()
        (token := tmp_path / "data" / "local-token").chmod(0o644)
        add_mail_receiver(node, received)
        assert f"chmod o-rwx {token}" in received.wait_for("every user").get_content()
        token.chmod(0o600)
        received.wait_for("Resolved")
        assert received.subjects() == ["Error: Server node-1", "Resolved: Server node-1"]

        info = RestClient(node.rest_address, 30).call("GET", "/node/info")
        follower = msgspec.convert(info | {"is_leader": False}, NodeInfo)
        assert asyncio.run(ClockComparison(lambda: follower, SystemClock()).find()) == []
        (skew,) = asyncio.run(ClockComparison(lambda: follower, ManualClock()).find())
        assert (skew.reason, skew.severity) == ("ClockSkew", "error")


@contextmanager
def small_disk(mount_point: Path) -> Iterator[Path]:
    require("mounts")
    mount_point.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", mount_point], check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", mount_point], check=True)


def has_told_an_error(file: Path) -> bool:
    ledger = decode_ledger(file.read_bytes())
    outbox = ledger.outboxes["ops"] if ledger else Outbox()
    return not outbox.messages and any(told.severity == "error" for told in outbox.told.values())


@pytest.mark.parametrize("is_gradual", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_full_disk_causes_one_mail_and_one_when_resolved(
    tmp_path: Path, *, is_gradual: bool
) -> None:
    with (
        small_disk(tmp_path / "disk") as disk,
        inbox() as received,
        NodeProcess(tmp_path, DECUBE_NODE_DATA_DIR=str(disk / "data"), **QUICK) as node,
    ):
        node.ensure_started()
        add_mail_receiver(node, received)
        wait_until((disk / "data" / "alerts.ledger").exists, "alerts are on")
        with (disk / "filler").open("wb", buffering=0) as filler, suppress(OSError):
            while is_gradual and shutil.disk_usage(disk).free > 45 << 20:
                filler.write(bytes(1 << 20))
            if is_gradual:
                received.wait_for("its disk is nearly full")
            while filler.write(bytes(1 << 20)):
                pass
        fill_store(node)
        assert "free space on that disk" in received.wait_for("its disk is").get_content()
        ledger = disk / "data" / "alerts.ledger"
        wait_until(lambda: has_told_an_error(ledger), "the server has noted it")
        node.stop()
        (disk / "filler").unlink()
        node.ensure_started()
        received.wait_for("Resolved")
        assert listed(node) == []
        first = "Warning" if is_gradual else "Error"
        assert received.subjects() == [f"{first}: Server node-1", "Resolved: Server node-1"]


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
            assert received.subjects() == ["Error: Store quota", "Resolved: Store quota"]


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
