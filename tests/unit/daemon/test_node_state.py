"""What a server reports about itself: its addresses, leadership and health."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from decube.config.load import load
from decube.daemon.api.rest import NodeRoutes
from decube.kit.net.addresses import Address
from decube.server_state import NodeState, SoleLeader

BOUND = Address("127.0.0.1", 7)


@pytest.mark.parametrize(
    ("name", "key"),
    [
        ("etcd", "node.advertise_address"),
        ("rest", "api.rest.advertise_address"),
        ("grpc", "api.grpc.advertise_address"),
        ("peer", "replication.advertise_address"),
    ],
)
def test_mapped_ports_are_advertised(name: str, key: str) -> None:
    """A container's mapped port had no setting, and clients got the port inside the container."""
    flags = [("node.advertise_host", "a.example", "--set"), (key, "b.example:17", "--set")]
    facts = NodeState(load(flags=flags).settings)
    addresses = {each: facts.advertise(each, BOUND) for each in ("etcd", "rest", "grpc", "peer")}
    assert addresses.pop(name) == "b.example:17"
    assert set(addresses.values()) == {"a.example:7"}


def test_a_server_without_quorum_reports_no_leader() -> None:
    """Until its lease ended, `decube status` showed "leader yes" below "has no leader"."""
    flags = [("store.backend", "cluster", "--set"), ("node.peer_addresses", str(BOUND), "--set")]
    node = NodeState(load(flags=flags).settings)
    node.leadership, node.rest_address = SoleLeader(node), "a:1"
    assert node.node_info().is_leader
    node.health = SimpleNamespace(stopped=lambda: "the cluster has no leader")
    assert (node.node_info().is_leader, node.node_info().leader_addr) == (False, "")


async def test_a_health_check_reads_the_node_info_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """It read it twice, each time with the state of replication."""
    node = NodeState(load().settings)
    monkeypatch.setattr(node, "node_info", [node.node_info()].pop)
    await NodeRoutes(node, CollectorRegistry()).get_health()
