"""Which path a peer gets, and when probes change it."""

from __future__ import annotations

from typing import Final

import pytest

from decube.agent.network.desired import (
    Address,
    FdbEntry,
    Link,
    Neighbour,
    ObservedNetwork,
    Route,
    VxlanConfig,
)
from decube.agent.network.paths.mtu import find_underlay_mtu, tunnel_overhead_bytes
from decube.agent.network.paths.peers import PeerNode, parse_peer_node
from decube.agent.network.paths.plan import (
    InterNodeRoutingPlan,
    LocalNodeRoutingConfig,
    plan_routes_to_peers,
)
from decube.agent.network.paths.prober import PeerReachabilityState

LOCAL: Final = LocalNodeRoutingConfig(
    "172.30.0.1", ("10.240.1.0/24",), ("10.240.0.0/12",), "auto", 1450
)
NEAR: Final = PeerNode("near", ("172.30.0.2",), ("10.240.2.0/24",), "auto")
FAR: Final = PeerNode("far", ("172.31.0.3",), ("10.240.3.0/24",), "auto")
HOST: Final = ObservedNetwork(
    links={"lo": Link("lo", "", mtu=65536), "eth0": Link("eth0", "", mtu=9001)},
    addresses=(Address("eth0", "172.30.0.1/24"), Address("lo", "192.0.2.1/32")),
    routes=(Route("0.0.0.0/0", "eth0", "172.30.0.254"),),
)


def plan(*peers: PeerNode, mode: str = "auto", **verdicts: bool) -> InterNodeRoutingPlan:
    return plan_routes_to_peers(LOCAL._replace(mode=mode), peers, verdicts, HOST)


def test_the_tunnel_is_that_of_older_agents() -> None:
    network = plan(FAR._replace(mode="")).network
    vxlan = VxlanConfig(1, 4789, "172.30.0.1")
    assert network.links == (Link("decube1", "vxlan", "02:0a:f0:01:00:02", 1450, vxlan),)
    assert network.addresses == (Address("decube1", "10.240.1.0/32"),)
    assert network.routes == (Route("10.240.3.0/24", "decube1", "10.240.3.0", is_onlink=True),)
    assert network.neighbours == (Neighbour("decube1", "10.240.3.0", "02:0a:f0:03:00:02"),)
    assert network.fdb_entries == (FdbEntry("decube1", "02:0a:f0:03:00:02", "172.31.0.3"),)


@pytest.mark.parametrize("mode", ["auto", "vxlan"])
def test_a_node_without_a_tunnel_mode_in_the_subnet_is_routed_directly_and_not_probed(
    mode: str,
) -> None:
    planned = plan(NEAR._replace(mode=""), mode=mode, near=False)
    assert planned.network.routes == (Route("10.240.2.0/24", gateway="172.30.0.2"),)
    assert not planned.probe_targets


def test_both_ends_use_the_tunnel_to_a_node_behind_nat() -> None:
    translated = NEAR._replace(addresses=("203.0.113.2", "172.30.0.2"))
    towards = plan(translated)
    back = plan_routes_to_peers(LOCAL._replace(is_translated=True), [NEAR], {}, HOST)
    for planned in (towards, back):
        assert [route.link for route in planned.network.routes] == ["decube1"]
        assert planned.network.links[0].vxlan == VxlanConfig(
            1, 4789, "172.30.0.1", has_checksums=False
        )
    assert towards.probe_targets["near"].other_sources == ("172.30.0.2",)


def test_a_peer_without_a_path_does_not_affect_the_others() -> None:
    twin, ipv6 = NEAR._replace(name="twin"), FAR._replace(addresses=("fd00::3",))
    planned = plan(NEAR, twin, ipv6)
    assert planned.network == plan(NEAR).network
    assert planned.errors == {
        "twin": "its podCIDR 10.240.2.0/24 is also that of near",
        "far": "it has no IPv4 address",
    }


@pytest.mark.parametrize("cidr", ["0.0.0.0/0", "10.96.0.0/12", "10.224.0.0/11", "fd00::/64"])
def test_a_peer_attracts_no_traffic_outside_of_the_pod_network(cidr: str) -> None:
    """The podCIDR 0.0.0.0/0 replaced the default route of all other nodes."""
    planned = plan(NEAR._replace(pod_cidrs=(cidr,)))
    assert not planned.network.routes
    assert "outside of orchestrator.pod_network" in planned.errors["near"]


def test_no_route_cuts_the_machine_off_from_a_lan_in_the_pod_network() -> None:
    host = ObservedNetwork(
        addresses=(Address("eth0", "10.240.2.7/16"),),
        routes=(Route("0.0.0.0/0", "eth0", "10.240.3.1"),),
    )
    planned = plan_routes_to_peers(LOCAL._replace(address="10.240.2.7"), (NEAR, FAR), {}, host)
    assert planned.errors == {
        "near": "its podCIDR 10.240.2.0/24 would hide this machine's address 10.240.2.7",
        "far": "its podCIDR 10.240.3.0/24 would hide this machine's router 10.240.3.1",
    }


@pytest.mark.parametrize(
    ("rounds", "verdict"),
    [
        ("both both", None),
        ("both both both", True),
        ("both both both control control control", False),
        ("both both both control control both control control", True),
        ("both both both none none none none", True),
        ("control control control none none none both both", False),
    ],
)
def test_only_repeated_evidence_changes_a_verdict(rounds: str, *, verdict: bool | None) -> None:
    target = plan(NEAR).probe_targets["near"]
    responses = {"both": {target.control, *target.direct}, "control": {target.control}, "none": ()}
    peer = PeerReachabilityState(target, 0.0)
    for outcome in rounds.split():
        peer.responses.update(responses[outcome])
        peer.evaluate_probe_round()
    assert peer.is_direct_working is verdict


@pytest.mark.parametrize(("ip", "mtu"), [("172.30.0.1", 9001), ("192.0.2.1", 9001), ("::2", 0)])
def test_the_mtu_is_that_of_the_link_that_carries_the_node_address(ip: str, mtu: int) -> None:
    assert find_underlay_mtu(ip, HOST) == mtu


@pytest.mark.parametrize("address", ["10.0.0.1 -j ACCEPT", "fe80::1%x\n-F", "node"])
def test_an_address_that_is_no_ip_never_reaches_a_firewall_rule(address: str) -> None:
    status = {"addresses": [{"type": "InternalIP", "address": address}]}
    with pytest.raises(ValueError, match=r"zone|address"):
        parse_peer_node({"metadata": {"name": "one"}, "spec": {}, "status": status})


def test_a_stale_node_does_not_take_the_responses_of_the_new_owner_of_its_ip() -> None:
    stale = FAR._replace(addresses=NEAR.addresses, is_ready=False)
    assert plan(NEAR, stale).probe_targets.keys() == {"near"}
    assert plan(stale).probe_targets.keys() == {"far"}


def test_an_entry_without_an_address_is_invalid() -> None:
    status = {"addresses": [{}, {"type": "InternalIP"}]}
    with pytest.raises(ValueError, match="address"):
        parse_peer_node({"metadata": {"name": "one"}, "spec": {}, "status": status})


@pytest.mark.parametrize(
    ("cidr", "error"),
    [
        ("10.240.2.128/25", "overlaps 10.240.2.0/24 of near"),
        ("10.240.2.255/32", "overlaps 10.240.2.0/24 of near"),
        ("10.240.2.0/23", "overlaps 10.240.2.0/24 of near"),
        ("10.240.1.0/25", "overlaps 10.240.1.0/24 of this node"),
    ],
)
def test_the_older_node_keeps_its_whole_range(cidr: str, error: str) -> None:
    older = NEAR._replace(creation_timestamp="2026-01-01T00:00:00Z")
    newer = FAR._replace(pod_cidrs=(cidr,), creation_timestamp="2026-01-02T00:00:00Z")
    planned = plan(newer, older)
    assert planned.network == plan(older).network
    assert planned.errors == {"far": f"its podCIDR {cidr} {error}"}
    assert "far" in plan(newer, older._replace(addresses=("fd00::2",))).errors


def test_the_older_node_keeps_its_wireguard_key() -> None:
    older = NEAR._replace(public_key=b"key", creation_timestamp="2026-01-01T00:00:00Z")
    newer = FAR._replace(public_key=b"key", creation_timestamp="2026-01-02T00:00:00Z")
    host = ObservedNetwork(links={"decube2": Link("decube2", "wireguard")})
    planned = plan_routes_to_peers(LOCAL._replace(mode="wireguard"), (newer, older), {}, host)
    assert planned.wireguard_peers[b"key"].allowed_cidrs == set(NEAR.pod_cidrs)
    assert planned.errors == {"far": "its WireGuard key is also that of near"}


@pytest.mark.parametrize(("ip", "mtu"), [("172.30.0.1", 1440), ("fd00::1", 1420)])
def test_a_full_packet_still_fits_into_ethernet_with_wireguard(ip: str, mtu: int) -> None:
    assert mtu + tunnel_overhead_bytes("wireguard", ip) == 1500
