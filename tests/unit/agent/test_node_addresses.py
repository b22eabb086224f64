"""Which addresses a node takes, and which networks of its machine overlap the cluster's."""

from __future__ import annotations

import pytest

from decube.agent.network.desired import PEER_ROUTE_PROTOCOL, Address, ObservedNetwork, Route
from decube.agent.network.overlaps import NetworkOverlapDetector
from decube.agent.node_addresses import (
    HostAddressSnapshot,
    NodeAddressConfig,
    select_node_addresses,
)
from decube.agent.node_state.problems import NodeProblemTracker
from decube.kit.net.ip_families import IPV4, IPV6
from decube.kit.net.local_addresses import InterfaceAddress
from decube.model.cluster_networks import DEFAULT_NETWORKS

OWN = [
    InterfaceAddress("10.96.0.1", "lo"),
    InterfaceAddress("10.240.0.1", "decube0"),
    InterfaceAddress("172.17.0.1", "docker0"),
    InterfaceAddress("10.240.0.0", "flannel.1"),
]
LAN, WAN = InterfaceAddress("192.168.1.7", "eth0"), InterfaceAddress("203.0.113.7", "eth1")
OLD = "192.168.1.5"
DETECTED = NodeAddressConfig((IPV4,), excluded=("10.96.0.1",))


@pytest.mark.parametrize(
    ("host", "previous", "expected"),
    [
        (HostAddressSnapshot([WAN, LAN], [LAN.address], [WAN.address]), (), LAN.address),
        (HostAddressSnapshot([LAN, WAN], ["127.0.0.1"], [WAN.address]), (), WAN.address),
        (HostAddressSnapshot([*OWN, LAN]), (OLD,), LAN.address),
        (HostAddressSnapshot(OWN, ["10.96.0.1"], ["10.240.0.1"]), (OLD,), OLD),
        (HostAddressSnapshot(OWN), (), "127.0.0.1"),
        (HostAddressSnapshot([LAN]), ("127.0.0.1",), LAN.address),
        (HostAddressSnapshot([LAN, WAN], [WAN.address, LAN.address]), (LAN.address,), LAN.address),
        (HostAddressSnapshot([InterfaceAddress("fd00::7", "eth0")]), (), "fd00::7"),
    ],
)
def test_the_address_is_that_of_the_route_to_a_server(
    host: HostAddressSnapshot, previous: tuple[str, ...], expected: str
) -> None:
    assert select_node_addresses(DETECTED, host, previous, {}) == (expected,)


def test_a_dual_stack_node_has_the_primary_family_first_and_no_temporary_address() -> None:
    ipv6 = [
        InterfaceAddress("fd00::9", "eth0", is_stable=False),
        InterfaceAddress("fd00::7", "eth0"),
    ]
    host = HostAddressSnapshot([LAN, *ipv6], [LAN.address], ["fd00::9"])
    addresses = select_node_addresses(NodeAddressConfig((IPV6, IPV4)), host, (), {})
    assert addresses == ("fd00::7", LAN.address)


@pytest.mark.parametrize(
    ("interfaces", "expected"), [({OLD: "eth0"}, LAN.address), ({OLD: "wg0"}, OLD), ({}, OLD)]
)
def test_a_configured_address_is_followed_only_on_its_interface(
    interfaces: dict[str, str], expected: str
) -> None:
    host = HostAddressSnapshot([WAN, LAN], [WAN.address], [WAN.address])
    config = NodeAddressConfig((IPV4,), (OLD,))
    assert select_node_addresses(config, host, (), interfaces) == (expected,)


@pytest.mark.parametrize(
    ("found", "reasons"),
    [
        (Address("eth0", "192.168.1.7/24"), set()),
        (Address("decube0", "10.240.1.1/24"), set()),
        (Address("lo", "10.96.0.1/32"), set()),
        (Route("0.0.0.0/1", "tun0"), set()),
        (Route("10.0.0.0/8", "eth0", "10.0.0.1"), set()),
        (Route("10.240.2.0/24", "eth0", "192.168.1.8", protocol=PEER_ROUTE_PROTOCOL), set()),
        (Route("10.240.2.0/24", "eth0", "192.168.1.8"), {"NetworksOverlap"}),
        (Address("eth0", "10.99.0.2/24"), {"NetworksOverlap"}),
        (Address("eth0", "10.0.0.2/8"), {"NetworksOverlap"}),
        (Address("eth0", "10.240.1.50/24"), {"NetworksOverlap", "PodCIDROverlaps"}),
    ],
)
def test_an_overlap_is_a_problem_while_it_lasts(found: Address | Route, reasons: set[str]) -> None:
    problems = NodeProblemTracker()
    detector = NetworkOverlapDetector(DEFAULT_NETWORKS, problems)
    field = "addresses" if isinstance(found, Address) else "routes"
    detector.report_overlaps(ObservedNetwork(**{field: (found,)}), ["10.240.1.0/24"], [])
    assert {problem.reason for problem in problems.messages} == reasons
    detector.report_overlaps(ObservedNetwork(), ["10.240.1.0/24"], [])
    assert not problems.messages
