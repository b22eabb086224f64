"""The advertised addresses are reachable from other machines."""

from __future__ import annotations

import pytest

from decube.config.load import load
from decube.daemon.node_state import NodeState
from decube.kit.net.addresses import Address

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
