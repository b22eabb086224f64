"""Alerts of several servers: none is lost or repeated when the leader changes."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.alerts import (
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
from tests.support.replication.replicas import Replica
from tests.support.waiting import wait_until
from tools.ports import free_port

from decube.client.rest import RestClient

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
SECRET = "a cluster secret that all servers of the test share"  # noqa: S105 - of a test


def wait_until_reporting(node: NodeProcess, name: str) -> None:
    owner = RestClient(f"unix:{node.directory}/data/rest.sock", 30)
    query = {"prefix": f"/decube/alerts/alive/{name}"}
    wait_until(lambda: owner.call("GET", "/api/v1/keys", query=query)["keys"], f"{name} reports")


def test_a_failover_neither_loses_nor_repeats_alerts(tmp_path: Path) -> None:
    location = tmp_path / "backups"
    with ExitStack() as stack:
        for name in ("etcd", "a", "b"):
            (tmp_path / name).mkdir()
        etcd = stack.enter_context(QuickEtcd(tmp_path / "etcd"))
        etcd.ensure_started()
        settings = {
            "DECUBE_STORE_BACKEND": "etcd",
            "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
            "DECUBE_STORE_LEADER_TTL": "5s",
            "DECUBE_CLUSTER_SECRET": SECRET,
            "DECUBE_SNAPSHOT_LOCATION": str(location),
            "DECUBE_ORCHESTRATOR_NODE_TIMEOUT": "15s",
            "DECUBE_ALERTS_DELAY": "10s",
        }
        leader, follower = (
            stack.enter_context(Orchestrator(tmp_path / name, DECUBE_NODE_ID=name, **settings))
            for name in "ab"
        )
        leader.ensure_started()
        follower.ensure_started()
        received = stack.enter_context(inbox())
        add_mail_receiver(follower, received)
        with simulated_node(follower):
            create_workloads(follower)
        node = received.wait_for("Error: Node")["Subject"].split(": ")[1]
        wait_until_sent(follower)

        # The leader dies before it can deliver this alert.
        received.rejection = "451 try again later"
        location.mkdir(exist_ok=True)
        location.rename(tmp_path / "away")
        location.write_text("no directory")
        with pytest.raises(AssertionError):
            run(follower, "snapshots", "create")
        wait_until(lambda: listed(follower, "receivers")[0]["error"], "a delivery has failed")
        leader.kill()
        received.rejection = ""
        received.wait_for("Error: Snapshot")
        assert "decube alerts forget a" in received.wait_for("Error: Server a").get_content()

        location.unlink()
        run(follower, "snapshots", "create")
        leader.ensure_started()
        with simulated_node(follower):
            for subject in ("Snapshot", "Server a", node):
                received.wait_for(f"Resolved: {subject}")
        kinds = sorted(" ".join(subject.split(" ")[:2]) for subject in received.subjects())
        assert kinds == [
            f"{state}: {kind}"
            for state in ("Error", "Resolved")
            for kind in ("Node", "Server", "Snapshot")
        ]


def test_a_standby_reports_that_its_primary_is_dead(tmp_path: Path) -> None:
    primary = Replica(tmp_path / "a", "a", "primary", free_port())
    standby = Replica(tmp_path / "b", "b", "standby", free_port())
    for node, peer in ((primary, standby), (standby, primary)):
        node.set_peers(peer.peer_address)
        node.environment |= {"DECUBE_CLUSTER_SECRET": SECRET, "DECUBE_ALERTS_DELAY": "8s"}
    with primary, standby, inbox() as received:
        primary.ensure_started()
        standby.ensure_started()
        add_mail_receiver(primary, received)
        for name in "ab":
            wait_until_reporting(primary, name)
        assert "still reports" in run(primary, "alerts", "forget", "b", code=2)
        primary.kill()
        assert "not connected to a primary" in received.wait_for("no leader").get_content()
        run(standby, "replication", "promote", "--yes")
        received.wait_for("Resolved: Server b")
        received.wait_for("Error: Server a")
        assert [alert["problem"]["reason"] for alert in listed(standby)] == ["ServerLost"]
