"""The checks of a machine that need no root."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import pytest

from decube.agent.network.overlaps import HostSubnet
from decube.installation.checks import (
    Finding,
    check_machine,
    check_networks,
    check_port,
    reject_problems,
)
from decube.installation.layout import Installation, Layout
from decube.installation.upgrade.record import Release, Upgrade, write_upgrade
from decube.kit.errors import Conflict
from decube.kit.net.addresses import Address
from decube.model.cluster_networks import DEFAULT_NETWORKS

if TYPE_CHECKING:
    from pathlib import Path


def test_only_an_attached_network_that_overlaps_is_a_problem() -> None:
    local_networks = [
        HostSubnet("192.168.1.0/24", "eth0"),
        HostSubnet("10.99.0.0/24", "eth1"),
        HostSubnet("10.250.0.0/16", "tun0", is_attached=False),
    ]
    attached, routed = check_networks(DEFAULT_NETWORKS, local_networks)
    assert attached.problem == "10.99.0.0/24 on eth1 overlaps the Service network 10.96.0.0/12"
    assert (attached.is_warning, routed.is_warning) == (False, True)


def test_a_port_in_use_names_its_setting() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = Address(*listener.getsockname())
        (finding,) = check_port(address, "the server", "api.rest.address")
    assert "--set api.rest.address=" in finding.remedy
    assert list(check_port(address, "the server", "")) == []


def test_all_problems_are_reported_at_once() -> None:
    warning = Finding("far", "move", is_warning=True)
    assert reject_problems([warning]) == [warning]
    with pytest.raises(Conflict, match=r"(?s)full.*delete.*busy.*stop"):
        reject_problems([Finding("full", "delete"), warning, Finding("busy", "stop")])


def test_an_unfinished_upgrade_is_a_problem(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    layout.upgrade_record.parent.mkdir(parents=True)
    old, new = (Release(id=name, version=name, units={}) for name in ("1", "2"))
    write_upgrade(layout, Upgrade(origin=old, target=new, timeout_s=60))
    installation = Installation(name="one", host="192.0.2.1", roles=("executor",))
    findings = check_machine(layout, installation, None, None)
    with pytest.raises(Conflict, match="the upgrade to 2 has not finished"):
        reject_problems(findings)
