"""The bridge of a node serves both IP families, survives other programs, and can be removed."""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell

from decube.agent.network.cleanup import remove_pod_network_from_host
from decube.agent.network.cni_config import CniPaths, read_configured_pod_cidrs
from decube.agent.network.masquerade import load_masquerade_rules
from decube.agent.network.pod_cidrs import PodCidrTracker
from decube.agent.network.pod_network import (
    PodNetworkConfig,
    plan_api_and_dns_ips_on_loopback,
    plan_pod_bridge,
)
from decube.agent.network.reconciler import reconcile_host_network_once
from decube.agent.node_state.problems import NodeProblemTracker
from decube.model.cluster_networks import ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NETWORKS: Final = ClusterNetworks("10.240.0.0/12,fd00:42::/56", "10.96.0.0/12,fd00:43::/112")
CIDRS: Final = ("10.240.1.0/24", "fd00:42:0:1::/64")
OTHER_CIDRS: Final = ("10.240.2.0/24", "fd00:42:0:2::/64")


@pytest.fixture(autouse=True)
def host() -> Iterator[None]:
    network = LoopbackOnly()
    with network.entered():
        yield
    network.close()


def ensure(directory: Path, cidrs: tuple[str, ...] = CIDRS) -> None:
    config = PodNetworkConfig(cidrs, NETWORKS, CniPaths(directory, directory))
    cluster_ips = plan_api_and_dns_ips_on_loopback(NETWORKS)
    asyncio.run(
        reconcile_host_network_once(lambda _: cluster_ips, partial(plan_pod_bridge, config))
    )


def state() -> str:
    return shell("ip -brief address; ip route show table all; ip -6 route show table all")


def attach(network: LoopbackOnly, link: str, options: str, setup: str) -> None:
    """Connect another network by a veth pair, and configure its end, `eth0`."""
    path = f"/proc/$PPID/fd/{network.descriptor}"
    shell(f"ip link add {link} up {options} type veth peer name eth0 netns {path}")
    with network.entered():
        shell(f"echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad; ip link set eth0 up; {setup}")


def source_seen_by(server: LoopbackOnly, address: str, client: LoopbackOnly) -> str:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with server.entered():
        listener = socket.create_server((address, 0), family=family)
    with listener, client.entered():
        socket.create_connection(listener.getsockname()[:2], 10).close()
        connection, peer = listener.accept()
        connection.close()
    return str(peer[0])


@pytest.mark.requires("nft")
def test_a_pod_reaches_the_outside_in_both_families_after_each_disturbance(tmp_path: Path) -> None:
    pod, outside = LoopbackOnly(), LoopbackOnly()
    shell("echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad")
    ensure(tmp_path)
    asyncio.run(load_masquerade_rules(CIDRS, NETWORKS))
    add = "ip address add {}/24 dev eth0; ip address add {}/64 dev eth0 nodad".format
    attach(outside, "eth0", "", add("172.30.0.2", "fd99::2"))
    shell(add("172.30.0.1", "fd99::1"))
    gateways = "; ip route add default via 10.240.1.1; ip route add default via fd00:42:0:1::1"
    attach(pod, "pod", "master decube0", add("10.240.1.2", "fd00:42:0:1::2") + gateways)
    for disturbance in (
        "true",
        "ip link delete decube0",
        "ip link set pod nomaster down",
        "ip link set decube0 mtu 1000",  # This turns IPv6 off.
        "ip address flush dev decube0; ip neighbour flush all",
        "ip route flush dev decube0; ip -6 route flush dev decube0",
        "cd /proc/sys/net; echo 0 | tee ipv4/conf/decube0/forwarding ipv6/conf/all/forwarding",
    ):
        shell(disturbance)
        ensure(tmp_path)
        assert source_seen_by(outside, "172.30.0.2", pod) == "172.30.0.1", disturbance
        assert source_seen_by(outside, "fd99::2", pod) == "fd99::1", disturbance
        assert "hairpin on" in shell("ip -d link show pod")
    pod.close()
    outside.close()


def test_nothing_of_former_pod_cidrs_stays(tmp_path: Path) -> None:
    """The bridge kept its old address beside the new one, and the CNI plugin started no pod."""
    ensure(tmp_path)
    shell("ip route flush dev decube0; ip -6 route flush dev decube0")
    ensure(tmp_path)
    ensure(tmp_path, OTHER_CIDRS)
    assert "10.240.1." not in state()
    assert "fd00:42:0:1:" not in state()
    assert "10.240.2.0/24 dev decube0" in state()
    assert read_configured_pod_cidrs(CniPaths(tmp_path, tmp_path)) == OTHER_CIDRS


def test_only_own_ips_outside_the_pod_cidrs_need_a_new_sandbox(tmp_path: Path) -> None:
    ensure(tmp_path)
    (allocated := tmp_path / "addresses" / "decube").mkdir(parents=True)
    for ip in ("10.240.1.2", "fd00:42:0:2::2"):
        (allocated / ip).touch()
    problems = NodeProblemTracker()
    tracker = PodCidrTracker(CniPaths(tmp_path, tmp_path), problems)

    async def move_pod() -> None:
        assert not tracker.detect_outdated_pod_ips(["10.240.1.2"])
        assert not tracker.detect_outdated_pod_ips(["10.240.7.2"])  # of another CNI plugin
        assert tracker.detect_outdated_pod_ips(["10.240.1.2", "fd00:42:0:2::2"])
        assert [problem.reason for problem in problems.messages] == ["PodCIDRChanged"]
        problems.changed.clear()
        (allocated / "fd00:42:0:2::2").unlink()
        await asyncio.wait_for(problems.changed.wait(), 20)
        assert not problems.messages

    asyncio.run(move_pod())


def test_a_lan_that_equals_the_service_network_keeps_its_route(tmp_path: Path) -> None:
    shell("""
        ip link add eth0 up type veth peer name switch; ip link set switch up
        ip address add 10.96.7.7/12 dev eth0
    """)
    ensure(tmp_path)
    assert "dev eth0" in shell("ip route get 10.96.7.8")
    assert "fd00:43::/112 dev decube0" in state()


def test_forwarding_keeps_router_advertisements_working(tmp_path: Path) -> None:
    shell("""
        ip link add eth0.7 up type veth peer name switch; ip link set switch up
        ip route add default via fe80::7 dev eth0.7 proto ra
    """)
    ensure(tmp_path)
    settings = shell("cd /proc/sys/net/ipv6/conf; cat eth0.7/accept_ra switch/accept_ra")
    assert settings.split() == ["2", "1"]


def test_a_first_router_advertisement_may_come_after_the_agent(tmp_path: Path) -> None:
    shell("ip link add eth0 up type veth peer name switch; ip route add default dev eth0")
    ensure(tmp_path)
    assert shell("cat /proc/sys/net/ipv6/conf/eth0/accept_ra").strip() == "2"


def test_no_pod_of_an_ipv4_cluster_becomes_the_ipv6_router_of_the_host(tmp_path: Path) -> None:
    networks = ClusterNetworks("10.240.0.0/12", "10.96.0.0/12")
    config = PodNetworkConfig(CIDRS[:1], networks, CniPaths(tmp_path, tmp_path))
    asyncio.run(reconcile_host_network_once(partial(plan_pod_bridge, config)))
    assert shell("cat /proc/sys/net/ipv6/conf/decube0/accept_ra").strip() == "0"


def test_no_pod_gets_the_source_address_of_probes(tmp_path: Path) -> None:
    """That address has an `unreachable` route, and a small range soon gets to it."""
    ensure(tmp_path, (CIDRS[0], "fd00:42::100/120"))
    assert '"rangeEnd": "fd00:42::1fe"' in CniPaths(tmp_path, tmp_path).config_file.read_text()


@pytest.mark.requires("nft")
def test_removal_leaves_the_host_as_it_was(tmp_path: Path) -> None:
    shell("ip link add decube-vpn type bridge; ip route add blackhole 10.240.9.0/24")
    before = state()
    ensure(tmp_path)
    asyncio.run(load_masquerade_rules(CIDRS, NETWORKS))
    shell("nft add table ip decube_host_ports; nft add table ip6 cni_hostport")
    shell("ip route add 10.240.3.0/24 dev lo proto 77; ip route add fd00:3::/64 dev lo proto 77")
    for _ in range(2):
        asyncio.run(remove_pod_network_from_host(tmp_path, NETWORKS))
        assert (state(), shell("nft list ruleset"), list(tmp_path.iterdir())) == (before, "", [])
