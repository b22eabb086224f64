"""Before an upgrade, a node finds the nodes of a9347073 whose UDP port it cannot reach."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.shell import shell
from tests.support.network.switch import Switch

from decube.orchestrator.migrations.tunnel_port import find_closed_tunnel_ports

if TYPE_CHECKING:
    from decube.kube.api import Node

pytestmark = pytest.mark.requires("nft")
SECURITY_GROUP = """nft 'table bridge cloud { chain check {
    type filter hook forward priority 0; ip daddr != 172.30.0.2 udp dport 4789 drop
}; }'"""


def node(name: str, number: int, version: str = "v1+decube") -> Node:
    return {
        "metadata": {"name": name},
        "spec": {},
        "status": {
            "addresses": [{"type": "InternalIP", "address": f"172.30.0.{number}"}],
            "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"kubeletVersion": version},
        },
    }


def test_only_an_old_node_behind_a_closed_port_is_named() -> None:
    nodes = [node("own", 1), node("open", 2), node("closed", 3), node("new", 4, "v1+decube.0.1.0")]
    with closing(Switch("172.30.0")) as switch:
        own, *_ = [switch.add() for _ in nodes]
        with switch.entered():
            shell(SECURITY_GROUP)
        with own.entered():
            closed = asyncio.run(find_closed_tunnel_ports(nodes))
            untested = asyncio.run(find_closed_tunnel_ports(nodes[1:]))
    assert list(closed) == ["closed"]
    assert "does not respond on UDP port 4789 of 172.30.0.3" in closed["closed"]
    assert "this machine is not a node" in untested["open"]
